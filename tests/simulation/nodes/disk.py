"""Simulates a disk with a page cache, whose unsynced writes a power cut may lose."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

import msgspec

from vard_http.raft import Entry, HardState, SnapshotMeta
from vard_http.storage import Durable


class StoredSnapshot(msgspec.Struct):
    """Becomes `complete` when it has all its chunks and is made current."""

    meta: SnapshotMeta
    chunks: list[bytes]
    complete: bool = False


class Image:
    """The content of a data directory. `base` is the index before the first entry."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.base = 0
        self.entries: list[Entry] = []
        self.snapshots: dict[int, StoredSnapshot] = {}
        self.current: StoredSnapshot | None = None
        self.received_chunks = 0
        self.v3_database: bytes | None = None
        """Holds the tables of the v3 store, as a serialized SQLite database."""

    @property
    def snapshot_index(self) -> int:
        return 0 if self.current is None else self.current.meta.index

    @property
    def last_index(self) -> int:
        return max(self.snapshot_index, self.base + len(self.entries))

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if it is not stored."""
        position = index - self.base - 1
        return self.entries[position].term if 0 <= position < len(self.entries) else None

    def holds(self, index: int, term: int) -> bool:
        """Returns whether this entry is stored, or is covered by the snapshot."""
        return index <= self.snapshot_index or self.term_at(index) == term

    def recovered(self) -> Durable:
        meta = None if self.current is None else self.current.meta
        return Durable(self.hard_state, meta, list(self.entries))

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        if entries:
            if not self.entries:
                self.base = entries[0].index - 1
            del self.entries[entries[0].index - self.base - 1 :]
            self.entries.extend(entries)
        if hard_state is not None:
            self.hard_state = hard_state

    def drop(self, up_to: int) -> None:
        del self.entries[: up_to - self.base]
        self.base = up_to

    def stage(self, number: int, meta: SnapshotMeta) -> None:
        self.snapshots[number] = StoredSnapshot(meta, [])

    def make_current(self, number: int) -> None:
        self.current = self.snapshots[number]
        self.current.complete = True

    def release(self, number: int, limit: int) -> None:
        snapshot = self.snapshots[number]
        snapshot.complete = False
        del snapshot.chunks[:limit]
        if not snapshot.chunks:
            del self.snapshots[number]

    def install(self, number: int, hard_state: HardState | None) -> None:
        self.make_current(number)
        assert self.current is not None
        meta = self.current.meta
        if self.term_at(meta.index) == meta.term:
            self.drop(meta.index)
        else:
            self.entries = []
            self.base = meta.index
        if hard_state is not None:
            self.hard_state = hard_state


Change = Callable[[Image], None]
"""A Change is one transaction. It reaches the disk completely or not at all."""


class Disk:
    """Caches each transaction in `write`, and makes all of them durable in `sync`."""

    def __init__(self) -> None:
        self.image = Image()
        self.cached: list[Change] = []

    def write(self, change: Change) -> None:
        self.cached.append(change)

    def sync(self) -> None:
        """Makes all cached transactions durable. The kernel also does this after a process dies."""
        cached = self.cached
        self.cached = []
        for change in cached:
            change(self.image)

    def cut_power(self, rng: Random) -> tuple[int, int]:
        """Loses a random suffix of the unsynced transactions. Returns how many survive and are
        lost.
        """
        cached = self.cached
        self.cached = []
        survivors = rng.randrange(len(cached) + 1)
        for change in cached[:survivors]:
            change(self.image)
        return survivors, len(cached) - survivors
