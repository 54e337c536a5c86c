"""Serializes, restores and hashes v2 stores for tests."""

from collections.abc import Iterable, Iterator

from vard_http._statemachine.v2 import Store, digest_in_slices, encode_store_snapshot


def dump(store: Store) -> Iterator[bytes]:
    """Returns the store's current content as the chunks of a snapshot."""
    return encode_store_snapshot(store.freeze())


def load(chunks: Iterable[bytes]) -> Store:
    """Returns a store restored from chunks. Raises DumpError."""
    store = Store()
    store.restore(chunks)
    return store


def digest(store: Store) -> str:
    """Returns a hash that is equal for equal content, however the store arrived at it."""
    *_, fingerprint = digest_in_slices(store.freeze())
    return fingerprint
