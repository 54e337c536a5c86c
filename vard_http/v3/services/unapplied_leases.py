"""Finds grants and revocations of leases in the part of a leader's log that is not applied yet."""

from collections import deque

from vard_http.raft import NORMAL, Entry
from vard_http.replica import ServerReplica
from vard_http.statemachine import REQUEST_NUMBER_BYTES, appliers
from vard_http.v3.mvcc.commands import lease_change
from vard_http.v3.pb.messages import LeaseGrantRequest, LeaseRevokeRequest

_Change = tuple[type, int]
"""The type of the request, and the id of the lease."""


class UnappliedLeaseChanges:
    """Reads each entry at most once. Valid for one term as leader, in which the log only grows."""

    def __init__(self, node: ServerReplica) -> None:
        self._node = node
        self._scanned = 0
        """The index of the last entry that was read."""
        self._in_order: deque[tuple[int, _Change]] = deque()
        self._last_index: dict[_Change, int] = {}

    def grants(self, lease: int) -> bool:
        """Tell whether an unapplied entry asks to grant this lease."""
        self._update()
        return (LeaseGrantRequest, lease) in self._last_index

    def revokes(self, lease: int) -> bool:
        """Tell whether an unapplied entry asks to revoke this lease."""
        self._update()
        return (LeaseRevokeRequest, lease) in self._last_index

    def _update(self) -> None:
        applied, log = self._node.applied, self._node.raft.state.log
        while self._in_order and self._in_order[0][0] <= applied:
            index, applied_change = self._in_order.popleft()
            if self._last_index[applied_change] == index:
                del self._last_index[applied_change]
        if self._scanned == log.last_index:
            return
        for entry in log.slice(max(self._scanned, applied) + 1, log.last_index + 1):
            if (change := _change_in(entry)) is not None:
                self._in_order.append((entry.index, change))
                self._last_index[change] = entry.index
        self._scanned = log.last_index


def _change_in(entry: Entry) -> _Change | None:
    if entry.kind != NORMAL or not entry.data.startswith(
        appliers.COMMAND_MARKER, REQUEST_NUMBER_BYTES
    ):
        return None
    command = appliers.decode(entry.data[REQUEST_NUMBER_BYTES:])
    request = lease_change(command.body, command.kind)
    return None if request is None else (type(request), request.ID)
