"""`overwrite` does what `set` does, whatever is there."""

import pytest

from vard_http.v2.store import Store, StoreError, digest_in_slices

NOW = 1_700_000_000 * 10**9
PATHS = [b"/1/a/file", b"/1/a/ttl", b"/1/a/new", b"/1/a", b"/1/a/file/x", b"/1/b/x", b"/1", b"/"]


def after(method: str, path: bytes, *, frozen: bool) -> object:
    """All that shows of a write, and of an image that was taken before it."""
    store = Store()
    store.set(b"/1/a/file", b"old", now=NOW)
    store.set(b"/1/a/ttl", b"old", expires=NOW + 1, now=NOW)
    images = [store.freeze()] if frozen else []
    try:
        told = getattr(store, method)(path, b"longer", now=NOW).to_json()
    except StoreError as error:
        told = error.to_json()
    digests = ["".join(digest_in_slices(image)) for image in (*images, store.freeze())]
    return told, digests, store.size, store.has_ttl, store.stats, list(store.history.since(0))


@pytest.mark.parametrize("frozen", [False, True])
@pytest.mark.parametrize("path", PATHS)
def test_it_does_what_set_does(path: bytes, frozen: bool) -> None:
    assert after("overwrite", path, frozen=frozen) == after("set", path, frozen=frozen)
