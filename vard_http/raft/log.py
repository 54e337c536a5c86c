"""The in-memory Raft log: all entries since the last compaction."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Protocol

from vard_http.raft.configuration import decode_data
from vard_http.raft.messages import CONFIGURATION, Configuration, Entry, Proposal, SnapshotMeta

ITEM_OVERHEAD_BYTES = 32
"""An entry or proposal needs at most this many bytes in a message, apart from its data."""


_MAX_ITEMS_TO_SUM = 1024

_ENTRY_MEMORY_BYTES = 256
"""The objects of an entry, and of its effect, take about this much memory."""


def data_bytes[Item: (Entry, Proposal)](items: Sequence[Item]) -> int:
    """Returns the total size of the items' data."""
    size = 0
    for item in items:  # For the usual few items, `sum` takes three times as long.
        size += len(item.data)
    return size


def _memory_bytes(entries: Sequence[Entry]) -> int:
    return data_bytes(entries) + len(entries) * _ENTRY_MEMORY_BYTES


def find_batch_end[Item: (Entry, Proposal)](
    items: Sequence[Item], start: int, max_bytes: int
) -> int:
    """Returns the exclusive end of the batch from `start` that fits into `max_bytes`.

    A batch has at least one item, so an oversized item gets a batch of its own.
    """
    count = len(items) - start
    # Fast path: usually everything fits, and one sum is cheaper than the loop below.
    if count == 1 or (
        count < _MAX_ITEMS_TO_SUM
        and count * ITEM_OVERHEAD_BYTES + data_bytes(items[start:]) <= max_bytes
    ):
        return len(items)
    size = 0
    for position in range(start, len(items)):
        size += ITEM_OVERHEAD_BYTES + len(items[position].data)
        if size > max_bytes and position > start:
            return position
    return len(items)


def batches[Item: (Entry, Proposal)](
    items: Sequence[Item], max_bytes: int
) -> Iterator[Sequence[Item]]:
    """Yields all items in order, in batches of about `max_bytes`."""
    start = 0
    while start < len(items):
        stop = find_batch_end(items, start, max_bytes)
        yield items[start:stop]
        start = stop


class Archive(Protocol):
    """Gives access to the durable log, which may begin before the one in memory.

    A leader sends these older entries to a follower that would otherwise need another snapshot.
    """

    @property
    def first_index(self) -> int: ...

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if there is no such entry."""

    def entries(self, first: int, max_bytes: int) -> list[Entry]:
        """Returns the entries from `first` that fit into about `max_bytes`, and at least one."""


class Log:
    """Stores the entries `offset + 1 .. last_index`. Earlier entries exist only in a snapshot.

    Entries from `unstable_from` on are not durable yet. The configuration in effect is that of the
    latest CONFIGURATION entry, committed or not (thesis 4.1).
    """

    __slots__ = (
        "_configurations",
        "_entries",
        "_writing_to",
        "configuration",
        "last_index",
        "offset",
        "offset_term",
        "unstable_bytes",
        "unstable_from",
    )

    def __init__(self, snapshot: SnapshotMeta, entries: Sequence[Entry] = ()) -> None:
        """Creates a log from durable `entries`, which may begin before the snapshot's end."""
        self.restore(snapshot)
        if entries and entries[0].index <= snapshot.index:
            # Entries before the snapshot's end are retained for followers that lag a little. The
            # term that precedes the first one is unknown, so that entry becomes the offset.
            self.offset = self.last_index = entries[0].index
            self.offset_term = entries[0].term
            entries = entries[1:]
        self.append(entries)
        self.begin_write()
        self.end_write()

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Discards all entries and restarts the log at `snapshot` (thesis 5.3)."""
        self.offset = self.last_index = snapshot.index
        self.offset_term = snapshot.term
        self.unstable_from = snapshot.index + 1
        self._writing_to = snapshot.index
        """The write in progress makes the log durable up to here."""
        self.unstable_bytes = 0
        """Estimates the memory that waits for the disk."""
        self._entries: list[Entry] = []
        self._configurations = [(snapshot.index, snapshot.configuration)]
        self.configuration = snapshot.configuration
        """The configuration in effect, which is the last of those."""

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.offset_term

    @property
    def durable_index(self) -> int:
        """Returns the index of the last durable entry."""
        return self.unstable_from - 1

    @property
    def configuration_index(self) -> int:
        """Returns the index at which the current configuration took effect."""
        return self._configurations[-1][0]

    def configuration_at(self, index: int) -> Configuration:
        """Returns the configuration that was in effect when the log ended at `index`."""
        return next(c for i, c in reversed(self._configurations) if i <= index)

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if it is compacted or missing."""
        if self.offset < index <= self.last_index:
            return self._entries[index - self.offset - 1].term
        return self.offset_term if index == self.offset else None

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Returns whether a log with this last entry is at least as up to date as ours.

        This is `moreUpToDate` in Raft.v.
        """
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def slice(self, start: int, stop: int) -> list[Entry]:
        """Returns the entries `start .. stop - 1`."""
        return self._entries[start - self.offset - 1 : stop - self.offset - 1]

    def batch(self, start: int, max_bytes: int) -> list[Entry]:
        """Returns the entries from `start` that fit into about `max_bytes`, and at least one."""
        first = start - self.offset - 1
        return self._entries[first : find_batch_end(self._entries, first, max_bytes)]

    def append(self, entries: Sequence[Entry]) -> None:
        """Appends entries that directly follow the last one."""
        self._entries.extend(entries)
        self.last_index += len(entries)
        for entry in entries:
            self.unstable_bytes += len(entry.data) + _ENTRY_MEMORY_BYTES
            if entry.kind == CONFIGURATION and entry.index > self._configurations[-1][0]:
                self.configuration = decode_data(entry.data).configuration
                self._configurations.append((entry.index, self.configuration))

    def append_own(self, term: int, kind: int, data: bytes) -> None:
        """Appends one new entry as leader. It must not be a CONFIGURATION entry."""
        self.last_index = index = self.last_index + 1
        self._entries.append(Entry(index, term, kind, data))
        self.unstable_bytes += len(data) + _ENTRY_MEMORY_BYTES

    def merge(self, entries: Sequence[Entry]) -> None:
        """Adds a leader's entries and truncates the log only where it conflicts with them.

        Existing entries with the same term stay (Raft.v `haveNewEntries`, thesis 3.5), so a delayed
        old message removes nothing.
        """
        for position, entry in enumerate(entries):
            term = self.term_at(entry.index)
            if term != entry.term:
                if term is not None:
                    self._truncate(entry.index)
                self.append(entries[position:])
                return

    def _truncate(self, index: int) -> None:
        """Removes the entries from `index` on, along with their configurations."""
        del self._entries[index - self.offset - 1 :]
        self.last_index = index - 1
        self.unstable_from = min(self.unstable_from, index)
        # The write in progress stores the removed entries, and not those that take their indexes.
        self._writing_to = min(self._writing_to, index - 1)
        self.unstable_bytes = _memory_bytes(self.unstable())
        while self._configurations[-1][0] >= index:
            self._configurations.pop()
        _, self.configuration = self._configurations[-1]

    def unstable(self) -> list[Entry]:
        """Returns the entries that are not durable yet."""
        return self._entries[self.unstable_from - self.offset - 1 :]

    def begin_write(self) -> None:
        """Records that the `unstable` entries are being written. Writes must not overlap."""
        self._writing_to = self.last_index

    def end_write(self) -> None:
        """Records that those entries are durable, unless they have been replaced meanwhile."""
        self.unstable_from = self._writing_to + 1
        is_stable = self._writing_to == self.last_index
        self.unstable_bytes = 0 if is_stable else _memory_bytes(self.unstable())

    def conflict_hint(self, index: int, term: int) -> tuple[int, int]:
        """Returns the last index up to `index` whose term is at most `term`, and that term.

        No later entry can match a log that has `term` at `index`. This lets the leader skip a whole
        conflicting term with one message.
        """
        index = min(index, self.last_index)
        own_term = self.term_at(index)
        if own_term is None or own_term <= term:
            return index, own_term or 0
        known = index - self.offset
        index = self.offset + bisect_right(self._entries, term, 0, known, key=lambda e: e.term)
        if index == self.offset and self.offset_term > term:
            # Any match lies in the compacted part, whose terms are unknown.
            return index - 1, 0
        return index, self.term_at(index) or 0

    def compact(self, index: int) -> None:
        """Discards the entries up to `index`, which must be committed and in a snapshot."""
        if index <= self.offset:
            return
        term = self.term_at(index)
        assert term is not None
        del self._entries[: index - self.offset]
        self.offset = index
        self.offset_term = term
        while len(self._configurations) > 1 and self._configurations[1][0] <= index:
            del self._configurations[0]
