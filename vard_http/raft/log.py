"""The replicated log in memory, from the end of the last compaction on."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import TypeVar

from vard_http.raft.configuration import decode_data
from vard_http.raft.messages import CONFIGURATION, Configuration, Entry, Proposal, SnapshotMeta

ITEM_OVERHEAD_BYTES = 32
"""What an entry or a proposal takes in a message beside its data, at most."""

Item = TypeVar("Item", Entry, Proposal)

_MAX_ITEMS_TO_SUM = 1024
_get_data = attrgetter("data")


def data_bytes(items: Sequence[Item]) -> int:
    return sum(map(len, map(_get_data, items)))


def find_batch_end(items: Sequence[Item], start: int, max_bytes: int) -> int:
    """Where a message that begins with item `start` ends: one too large for any goes alone."""
    count = len(items) - start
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


def batches(items: Sequence[Item], max_bytes: int) -> Iterator[Sequence[Item]]:
    """All items in order, for messages of about `max_bytes`."""
    start = 0
    while start < len(items):
        stop = find_batch_end(items, start, max_bytes)
        yield items[start:stop]
        start = stop


class Log:
    """Entries `offset + 1 .. last_index`; everything up to `offset` is only in a snapshot.

    The configuration in force is that of the latest CONFIGURATION entry, committed or not
    (thesis 4.1).
    """

    def __init__(self, snapshot: SnapshotMeta, entries: Sequence[Entry] = ()) -> None:
        """A log whose `entries` are durable; they may begin before the snapshot's end."""
        self.restore(snapshot)
        if entries and entries[0].index <= snapshot.index:
            # The entry at the snapshot's end stays as the anchor; what lies before it was kept only
            # for followers that are a little behind, and its first term is not known any more.
            self.offset = self.last_index = entries[0].index
            self.offset_term = entries[0].term
            entries = entries[1:]
        self.append(entries)
        self.unstable_from = self.last_index + 1

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Replace everything by a snapshot (thesis 5.3)."""
        self.offset = self.last_index = snapshot.index
        self.offset_term = snapshot.term
        self.unstable_from = snapshot.index + 1
        self._entries: list[Entry] = []
        self._configurations = [(snapshot.index, snapshot.configuration)]

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.offset_term

    @property
    def durable_index(self) -> int:
        """Where the durable part ends."""
        return self.unstable_from - 1

    @property
    def configuration(self) -> Configuration:
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        """Where the configuration in force stands in the log."""
        return self._configurations[-1][0]

    def configuration_at(self, index: int) -> Configuration:
        """The configuration that was in force when the log ended at `index`."""
        return next(c for i, c in reversed(self._configurations) if i <= index)

    def term_at(self, index: int) -> int | None:
        """The term of the entry at `index`; None if it is compacted or not there yet."""
        if self.offset < index <= self.last_index:
            return self._entries[index - self.offset - 1].term
        return self.offset_term if index == self.offset else None

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Whether a log ending so is as complete as this one (Raft.v `moreUpToDate`)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def slice(self, start: int, stop: int) -> list[Entry]:
        """Entries `start .. stop - 1`."""
        return self._entries[start - self.offset - 1 : stop - self.offset - 1]

    def batch(self, start: int, max_bytes: int) -> list[Entry]:
        """The entries from `start` on that a message of about `max_bytes` holds, at least one."""
        first = start - self.offset - 1
        return self._entries[first : find_batch_end(self._entries, first, max_bytes)]

    def append(self, entries: Sequence[Entry]) -> None:
        """Add entries that follow on the last one."""
        self._entries.extend(entries)
        self.last_index += len(entries)
        for entry in entries:
            if entry.kind == CONFIGURATION and entry.index > self._configurations[-1][0]:
                configuration = decode_data(entry.data).configuration
                self._configurations.append((entry.index, configuration))

    def append_own(self, term: int, kind: int, data: bytes) -> None:
        """Add one that is no configuration."""
        self.last_index = index = self.last_index + 1
        self._entries.append(Entry(index, term, kind, data))

    def merge(self, entries: Sequence[Entry]) -> None:
        """Add a leader's entries, cutting off what conflicts with them and nothing else.

        Entries already there with the same term stay (Raft.v `haveNewEntries`, thesis 3.5), so that
        an old message that arrives late removes nothing.
        """
        for position, entry in enumerate(entries):
            term = self.term_at(entry.index)
            if term != entry.term:
                if term is not None:
                    self._truncate(entry.index)
                self.append(entries[position:])
                return

    def _truncate(self, index: int) -> None:
        del self._entries[index - self.offset - 1 :]
        self.last_index = index - 1
        self.unstable_from = min(self.unstable_from, index)
        while self._configurations[-1][0] >= index:
            self._configurations.pop()

    def unstable(self) -> list[Entry]:
        """What is not durable yet."""
        return self._entries[self.unstable_from - self.offset - 1 :]

    def conflict_hint(self, index: int, term: int) -> tuple[int, int]:
        """The last position at or before `index` whose term is at most `term`, and its term.

        Nothing after it can agree with a log that has `term` at `index`: a whole conflicting term
        is skipped with one message.
        """
        index = min(index, self.last_index)
        if (own := self.term_at(index)) is None or own <= term:
            return index, own or 0
        known = index - self.offset
        index = self.offset + bisect_right(self._entries, term, 0, known, key=lambda e: e.term)
        if index == self.offset and self.offset_term > term:
            return index - 1, 0
        return index, self.term_at(index) or 0

    def compact(self, index: int) -> None:
        """Forget the entries up to `index`, which must be committed and in a snapshot."""
        if index <= self.offset:
            return
        term = self.term_at(index)
        assert term is not None
        del self._entries[: index - self.offset]
        self.offset, self.offset_term = index, term
        while len(self._configurations) > 1 and self._configurations[1][0] <= index:
            del self._configurations[0]
