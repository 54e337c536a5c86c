"""A v2 store as bytes and back, and what tells two stores apart."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from vard_http.v2.store import Store, digest_in_slices, encode_store_snapshot


def dump(store: Store) -> Iterator[bytes]:
    """The store's content at the moment of this call, in chunks, as it is in a snapshot."""
    return encode_store_snapshot(store.freeze())


def load(chunks: Iterable[bytes]) -> Store:
    """A store with the content of a dump. Raises DumpError."""
    store = Store()
    store.restore(chunks)
    return store


def digest(store: Store) -> str:
    """The same for stores with equal content, whether they were restored or applied it all."""
    *_, fingerprint = digest_in_slices(store.freeze())
    return fingerprint
