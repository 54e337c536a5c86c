"""Models a server's durable state for the model checker."""

import msgspec

from vard_http.raft import Entry, HardState, SnapshotMeta


class Disk(msgspec.Struct, frozen=True):
    """Holds the durable state: hard state, entries after `base`, and complete and partial
    snapshots.

    A snapshot contains all entries up to its index, because those are the state machine here.
    """

    hard_state: HardState
    meta: SnapshotMeta
    base: int = 0
    entries: tuple[Entry, ...] = ()
    snapshots: tuple[tuple[Entry, ...], ...] = ((),)
    partial: tuple[bytes, ...] = ()

    @property
    def last_index(self) -> int:
        return self.base + len(self.entries)

    def holds(self, entry: Entry) -> bool:
        """Returns whether the disk has this entry, or a snapshot that covers its index."""
        position = entry.index - self.base - 1
        if position < 0 or entry.index <= self.meta.index:
            return True
        return position < len(self.entries) and self.entries[position] == entry

    def content(self, index: int) -> tuple[Entry, ...]:
        """Returns the entries in the snapshot at `index`."""
        return next(content for content in self.snapshots if len(content) == index)
