"""Holds the applied entries that are not shipped yet.

Raft compacts its log without regard to backups, so a store that is down never fills the data
directory. The entries' data is shared with that log for as long as it has them.
"""

from collections import deque
from itertools import islice
from typing import Final

from vard_http._backup.continuous.pieces import entry_checksum
from vard_http._backup.continuous.segment import Record
from vard_http.raft.log import Log

MAX_BACKLOG_BYTES: Final = 128 << 20
"""Beyond this the oldest entries are dropped, which leaves a gap in the backup."""

_RECORD_OVERHEAD_BYTES: Final = 160


class Backlog:
    """Has the entries `after + 1 .. index`."""

    def __init__(self) -> None:
        self.index = 0
        self.checksum = 0
        """The `entry_checksum` of the entry `index`, or 0 if that came in a snapshot."""
        self.size = 0
        self.complete_ns = 0
        self._complete_term = 0
        self._records: deque[Record] = deque()

    @property
    def after(self) -> int:
        return self.index - len(self._records)

    def collect(self, log: Log, applied: int, now_ns: int) -> None:
        """Adds the entries up to `applied`. If the log has lost some, it starts again there."""
        if self.index < log.offset:
            self.release(self.index)
            self.index = log.offset
            self.checksum = 0
        if applied <= self.index:
            return
        entries = log.slice(self.index + 1, applied + 1)
        for entry in entries:
            # A deposed leader may have vouched for a time at which its successor took writes.
            not_before_ns = self.complete_ns if entry.term == self._complete_term else 0
            self._records.append(
                Record(entry.index, entry.term, entry.kind, entry.data, now_ns, not_before_ns)
            )
            self.size += len(entry.data) + _RECORD_OVERHEAD_BYTES
        self.index = applied
        self.checksum = entry_checksum(entries[-1])
        while self.size > MAX_BACKLOG_BYTES:
            self.release(self.after + 1)

    def mark_complete(self, term: int, time_ns: int) -> None:
        """Notes that the leader of `term` has collected all writes up to `time_ns`."""
        self._complete_term = term
        self.complete_ns = time_ns

    def release(self, index: int) -> None:
        """Drops the entries up to `index`."""
        records = self._records
        while records and records[0].index <= index:
            self.size -= len(records.popleft().data) + _RECORD_OVERHEAD_BYTES

    def records_after(self, index: int) -> list[Record]:
        return list(islice(self._records, index - self.after, None))

    def contradicts(self, index: int, checksum: int) -> bool:
        """Returns whether this log is known not to have such an entry."""
        if self.after < index <= self.index:
            return entry_checksum(self._records[index - self.after - 1].entry) != checksum
        return index > self.index
