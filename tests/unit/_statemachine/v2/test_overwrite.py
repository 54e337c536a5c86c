"""Checks that the fast path `Store.overwrite` is equivalent to `Store.set`."""

import pytest

from vard_http._statemachine.v2 import Store, StoreError, digest_in_slices

NOW = 1_700_000_000 * 10**9
PATHS = [b"/1/a/file", b"/1/a/ttl", b"/1/a/new", b"/1/a", b"/1/a/file/x", b"/1/b/x", b"/1", b"/"]


def effects_of(method: str, path: bytes, expires: int | None, frozen: bool) -> object:
    """Returns everything observable after a write, including a snapshot taken before it."""
    store = Store()
    store.set(b"/1/a/file", b"old", now=NOW)
    store.set(b"/1/a/ttl", b"old", expires=NOW + 1, now=NOW)
    snapshots = [store.freeze()] if frozen else []
    try:
        body = getattr(store, method)(path, b"longer", expires=expires, now=NOW).to_json()
    except StoreError as error:
        body = error.to_json()
    digests = ["".join(digest_in_slices(snapshot)) for snapshot in (*snapshots, store.freeze())]
    return body, digests, store.size, store.has_ttl, store.stats, list(store.history.since(0))


@pytest.mark.parametrize("frozen", [False, True])
@pytest.mark.parametrize("expires", [None, NOW + 1, NOW + 10**9])
@pytest.mark.parametrize("path", PATHS)
def test_overwrite_has_the_same_effects_as_set(path, expires, frozen):
    fast = effects_of("overwrite", path, expires, frozen)
    assert fast == effects_of("set", path, expires, frozen)
