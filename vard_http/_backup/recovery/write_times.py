"""Finds the position of a time in the log.

The log's order is certain, but its times come from several clocks, any of which can jump. Where the
two disagree, nothing shows which clock was right, so such a time selects no state.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import msgspec

from vard_http._backup.continuous.segment import Record
from vard_http._statemachine import (
    REQUEST_NUMBER_BYTES,
    ApplierCommand,
    ServerMachine,
    backup_progress,
    incarnation,
)
from vard_http._statemachine.mvcc.lease.checkpoints import KIND_CHECKPOINTS
from vard_http._statemachine.mvcc.log import commands
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, decode_batch
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN
from vard_http._statemachine.mvcc.standby import commands as standby
from vard_http._statemachine.v2_history import AuthoredCommand
from vard_http._undo.moments import MAX_DISORDER_NANOSECONDS as MAX_DISORDER_NANOSECONDS
from vard_http._undo.moments import Clocks, States, TimedChange, doubt_of, find_states
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.raft import NORMAL

PRECISION_NANOSECONDS: Final = NANOSECONDS_PER_SECOND
"""The time of a write may be uncertain by this much."""

_KINDS_WITHOUT_DATA: Final = (KIND_CHECKPOINTS, backup_progress.KIND, incarnation.KIND)


class WriteTime(NamedTuple):
    time_ns: int
    is_exact: bool
    """If not, the write was only noticed at that time, and may have been made long before."""


class Cut(msgspec.Struct, frozen=True):
    """Describes the state after the entry `index`, whose last write was at or before `time_ns`."""

    index: int
    time_ns: int
    is_exact: bool
    """The next write, if the segment has one, has an exact time."""
    is_witnessed: bool
    """The leader lacked no write at the wanted time, not even one of a standby's source."""


def write_time(machine: ServerMachine, record: Record) -> WriteTime | None:
    """Returns when a write was made, as the key history shows it, or None for other entries."""
    if record.kind != NORMAL:
        return None
    command = machine.decode(record.data[REQUEST_NUMBER_BYTES:])
    proposed_ns = 0
    if isinstance(command, AuthoredCommand):
        proposed_ns = command.command.now
    elif not isinstance(command, ApplierCommand):
        proposed_ns = command.now
    elif command.kind in (KIND_BATCH, KIND_TXN):
        proposed_ns = decode_batch(command.body).at
    elif command.kind in (commands.KIND_V3, commands.KIND_ACCESS, commands.KIND_BOUNDED):
        proposed_ns = commands.proposal_time(command.body, command.kind)
    elif command.kind in _KINDS_WITHOUT_DATA:
        return None
    elif command.kind == standby.KIND_STANDBY:
        copied = standby.decode_standby_command(command.body)
        if isinstance(copied, standby.Append):
            return WriteTime(min(copied.at_ns, record.seen_ns), is_exact=False)
        if isinstance(copied, standby.SetState | standby.Stage | standby.Discard):
            return None
    if not proposed_ns:
        return WriteTime(record.seen_ns, is_exact=False)
    # What the leader has observed bounds the error of the proposer's clock.
    if proposed_ns < record.not_before_ns - PRECISION_NANOSECONDS:
        proposed_ns = record.not_before_ns
    return WriteTime(min(proposed_ns, record.seen_ns), is_exact=True)


def is_in_doubt(records: Iterable[Record], wanted_ns: int) -> bool:
    """Returns whether clocks disagreed by so much that a record may be on either side of a time."""
    return any(abs(record.seen_ns - wanted_ns) < doubt_of(record.seen_ns) for record in records)


def count_until(times_ns: Sequence[int], wanted_ns: int, now_ns: int) -> int | None:
    """Returns how many of `times_ns`, which are in the log's order, lead up to `wanted_ns`.

    Returns None if that time can stand for several positions. A restore selects all keys, and
    concurrent writes overtake each other all the time. So the first position is taken if all
    writes in doubt are as close to the wanted time as that explains.
    """
    first, last = _counts_until(times_ns, wanted_ns, now_ns)
    doubtful_ns = [wanted_ns, *times_ns[first:last]]
    return first if max(doubtful_ns) - min(doubtful_ns) <= MAX_DISORDER_NANOSECONDS else None


def positions_around(times_ns: Sequence[int], wanted_ns: int, now_ns: int) -> range:
    """Returns the positions from the last time before `wanted_ns` to the first one after it."""
    first, last = _counts_until(times_ns, wanted_ns, now_ns)
    return range(len(times_ns))[max(0, first - 1) : last + 1]


def _counts_until(times_ns: Sequence[int], wanted_ns: int, now_ns: int) -> States:
    # Unlike the key history, a backup has no unknown times, which 0 would mean.
    changes = (TimedChange(count, at_ns or 1) for count, at_ns in enumerate(times_ns, 1))
    return find_states(changes, wanted_ns, Clocks(max(now_ns, wanted_ns)), States(0, len(times_ns)))


def cut_records(
    machine: ServerMachine,
    records: Sequence[Record],
    span_ns: tuple[int, int],
    wanted_ns: int,
    now_ns: int,
) -> Cut | None:
    """Returns the state before the first write after `wanted_ns`, or None as `count_until` does.

    `span_ns` has the times of the states before and after `records`, which enclose `wanted_ns`.
    """
    start_ns, end_ns = span_ns
    # The end of the segment counts as a further write, so that there always is a next one.
    writes = [(records[-1].index + 1, WriteTime(end_ns, is_exact=True))]
    for record in reversed(records):
        if write := write_time(machine, record):
            if not write.is_exact:  # After a restart, it is noticed long after the next was made.
                _, following = writes[-1]
                write = write._replace(time_ns=min(write.time_ns, following.time_ns))
            writes.append((record.index, write))
    writes.reverse()
    times_ns = [start_ns, *(write.time_ns for _, write in writes)]
    count = count_until(times_ns, wanted_ns, now_ns)
    if not count or count == len(times_ns):
        return None
    next_index, following = writes[count - 1]
    complete_ns = max(record.not_before_ns for record in records if record.index <= next_index)
    is_witnessed = complete_ns >= min(wanted_ns, following.time_ns - PRECISION_NANOSECONDS)
    return Cut(next_index - 1, times_ns[count - 1], following.is_exact, is_witnessed)
