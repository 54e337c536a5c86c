"""Finds lease grants and revocations in the unapplied part of the leader's log.

The leader (lessor.py) must not renew or report on a lease whose state such an entry is about to
change. Nor may it let a lease expire behind an entry that raises the CORRUPT alarm.
"""

from collections import deque

from vard_http._protobuf.messages import (
    AlarmAction,
    AlarmRequest,
    AlarmType,
    LeaseGrantRequest,
    LeaseRevokeRequest,
)
from vard_http._replica import ServerReplica
from vard_http._statemachine import REQUEST_NUMBER_BYTES, appliers
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, decode_batch
from vard_http._statemachine.mvcc.log.commands import lease_or_alarm_request
from vard_http.raft import NORMAL, Entry

_Change = tuple[type, int]
"""A _Change has the type of the request and the id of the lease, or the type of the alarm."""


class UnappliedLeaseChanges:
    """Indexes unapplied lease changes, reading each log entry at most once.

    An instance is valid for one term as leader, during which the log only grows.
    """

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self._scanned = 0
        """The index of the last entry that was read."""
        self._in_order: deque[tuple[int, _Change]] = deque()
        self._last_index: dict[_Change, int] = {}

    def is_empty(self) -> bool:
        self._update()
        return not self._last_index

    def grants(self, lease: int) -> bool:
        """Returns whether an unapplied entry would grant this lease."""
        self._update()
        return (LeaseGrantRequest, lease) in self._last_index

    def revokes(self, lease: int) -> bool:
        """Returns whether an unapplied entry would revoke this lease."""
        self._update()
        return (LeaseRevokeRequest, lease) in self._last_index

    def raises(self, alarm: AlarmType) -> bool:
        """Returns whether an unapplied entry would raise this alarm."""
        self._update()
        return (AlarmRequest, alarm) in self._last_index

    def _update(self) -> None:
        """Forgets the entries that have been applied, and reads those that have been appended."""
        applied = self._replica.applied
        while self._in_order and self._in_order[0][0] <= applied:
            index, applied_change = self._in_order.popleft()
            if self._last_index.get(applied_change) == index:  # No later entry repeats the change.
                del self._last_index[applied_change]
        for entry in self._replica.entries_after(max(self._scanned, applied)):
            for change in _changes_in(entry):
                self._in_order.append((entry.index, change))
                self._last_index[change] = entry.index
            self._scanned = entry.index


def _changes_in(entry: Entry) -> list[_Change]:
    """Returns the lease changes that a log entry requests, whatever its kind."""
    if entry.kind != NORMAL:
        return []
    if not entry.data.startswith(appliers.COMMAND_MARKER, REQUEST_NUMBER_BYTES):
        return []  # This is not a v3 command.
    command = appliers.decode(entry.data[REQUEST_NUMBER_BYTES:])
    requests: list[object]
    if command.kind == KIND_BATCH:
        requests = [write.request for write in decode_batch(command.body).writes]
    else:
        requests = [lease_or_alarm_request(command.body, command.kind)]
    match requests:
        case [AlarmRequest(action=AlarmAction.ACTIVATE, alarm=alarm)]:
            return [(AlarmRequest, alarm)]
    return [
        (type(request), request.ID)
        for request in requests
        if isinstance(request, LeaseGrantRequest | LeaseRevokeRequest)
    ]
