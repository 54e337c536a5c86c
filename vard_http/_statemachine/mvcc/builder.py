"""Builds a store piece by piece beside the running one, and frees the one that it replaces.

Each step takes time in proportion to its own input, so none grows with the store. The pieces can
come from any source; `V3Applier.adopt` then puts the result into service.

If the memory does not suffice for both indexes, the new one is instead loaded in a single step,
after the old one is gone.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from vard_http._statemachine.mvcc.keys.copying import (
    add_copies,
    end_copies,
    load_index,
    store_copies,
)
from vard_http._statemachine.mvcc.keys.obsolete import ObsoleteRows
from vard_http._statemachine.mvcc.keys.rows import Row, Rows, StoredRows
from vard_http._statemachine.mvcc.store import MvccStore

# One slice frees this many pieces of the index, or this many obsolete rows or leases.
_FREED_PIECES: Final = 16
_FREED_RECORDS: Final = 10_000


class StoreBuilder:
    """Takes all metadata, then all rows in order. Its owner makes the storage write them."""

    def __init__(self, rows: Rows) -> None:
        """Starts a new store on `rows`, which must be empty."""
        self.store = MvccStore(rows, load=False)
        self._rows = rows
        self._state: dict[str, bytes] = {}
        """The metadata other than the leases, of which there may be millions."""
        self._has_rows = False
        self.is_indexed = True

    def add_metadata(self, metadata: Mapping[str, bytes]) -> None:
        """Adds a part of the store's metadata. A name that occurs again continues its value."""
        state = self.store.load_leases(metadata)
        for name, value in metadata.items():
            if name in state:
                self._state[name] = self._state.get(name, b"") + value
            else:
                self._rows.set_metadata(name, value)

    def add_rows(self, rows: Sequence[Row] | StoredRows) -> None:
        if not self._has_rows:
            self._has_rows = True
            self.store.load_state(self._state)
        if self.is_indexed:
            add_copies(self.store.revisions, rows, self.store.load_attachment)
        else:
            store_copies(self.store.revisions, rows)

    def drop_index(self) -> None:
        """Replaces `store` by one without keys and leases, and only stores the further rows.

        `load_index` must complete it, after the storage has committed them.
        """
        if self._has_rows and self.is_indexed:
            self.is_indexed = False
            self.store = MvccStore(self._rows, load=False)
            self.store.load_state(self._state)

    def load_index(self) -> None:
        """Loads what `drop_index` has left out. This takes as long as a start."""
        self.store.load_leases(self._rows.metadata())
        load_index(self.store.revisions, self.store.load_attachment)

    def finish(self) -> None:
        """Adds the store's state last, because that is what marks stored rows as complete."""
        self.add_rows(())
        end_copies(self.store.revisions)
        for name, value in self._state.items():
            self._rows.set_metadata(name, value)


def free_in_slices(store: MvccStore) -> Iterator[bool]:
    """Keeps the bulk of a store's memory alive, and lets go of a slice in each step.

    Dropping the last reference to millions of keys would block the event loop for seconds.
    """
    revisions = store.revisions
    return _free(revisions.obsolete, list(store.leases), revisions.index_pieces())


def _free(obsolete: ObsoleteRows, leases: list[object], pieces: list[object]) -> Iterator[bool]:
    while obsolete.forget(_FREED_RECORDS):
        yield True
    while leases or pieces:
        del leases[-_FREED_RECORDS:]
        del pieces[-_FREED_PIECES:]
        yield True
