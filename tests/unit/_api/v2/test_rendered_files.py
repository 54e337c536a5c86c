"""Checks that a cached body of a GET is never stale."""

from vard_http._api.v2.rendered_files import MAX_BODY_BYTES, MAX_FILES, RenderedFiles
from vard_http._statemachine.v2 import Store

SECOND = 10**9
NOW = 1_750_000_000 * SECOND


def test_a_body_is_reused_until_the_file_changes() -> None:
    store = Store()
    files = RenderedFiles()
    for value in (b"old", b"new"):
        store.overwrite(b"/1/a", value, None, 0)
        body = files.body_of(store.get(b"/1/a", now=NOW))
        assert value in body
        assert files.body_of(store.get(b"/1/a", now=NOW + SECOND)) is body


def test_a_ttl_counts_down() -> None:
    store = Store()
    files = RenderedFiles()
    store.set(b"/1/a", b"", expires=NOW + 9 * SECOND, now=NOW)
    assert b'"ttl":9' in files.body_of(store.get(b"/1/a", now=NOW))
    assert b'"ttl":8' in files.body_of(store.get(b"/1/a", now=NOW + SECOND))


def test_the_number_and_size_of_bodies_are_limited() -> None:
    store = Store()
    files = RenderedFiles()
    small = {b"/1/%d" % number: b"" for number in range(MAX_FILES + 1)}
    for path, value in {**small, b"/1/large": b"v" * MAX_BODY_BYTES}.items():
        store.overwrite(path, value, None, 0)
        files.body_of(store.get(path, now=NOW))
    assert list(files._bodies) == [b"/1/%d" % MAX_FILES]
