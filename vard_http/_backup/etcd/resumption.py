"""Finds the last entry of etcd's log that its v3 database reflects.

etcd 3.4 stores its consistent index only together with a change of keys or accounts. Its alarms and
leases can be those of a later entry. A replay from that index would then accept a put that etcd has
rejected, because the alarm was disarmed or the lease was granted afterwards.

So the alarms and leases are followed through the log, up to the first entry at which they agree
with the database. No entry between the consistent index and that one can have changed a key.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from vard_http._backup.etcd.apply_rules import BLOCKING_ALARMS, AlarmSwitch, requests_in
from vard_http._backup.etcd.database import Alarm, DatabaseSummary
from vard_http._backup.etcd.log import Log, Topic
from vard_http._backup.etcd.messages import InternalRequest
from vard_http._backup.etcd.requests import decode_entry, is_start_of
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.lease.leases import MAX_TTL_SECONDS


class Resumption(msgspec.Struct, frozen=True):
    """Says where the replay of v3's entries begins."""

    index: int
    """The database reflects all entries up to this one."""
    last_switch: AlarmSwitch | None = None
    """The last switch of an alarm up to there, unless etcd has restarted since."""
    doubt: str = ""
    """Says why the replay may differ from what etcd has served, if it may."""


class _Write(NamedTuple):
    entry: int
    request: Message | None
    """It is None for a start of the log's owner."""


def find_resumption(
    log: Log, stored: DatabaseSummary, member_id: int, *, is_whole: bool
) -> Resumption:
    """Returns where to resume. `is_whole` says that the log begins with an empty store.

    Raises TransferError and OSError.
    """
    writes = list(_read_writes(log, member_id, (Topic.ALARM, Topic.LEASE, Topic.ATTRIBUTES)))
    state = _State(stored, writes, is_whole=is_whole)
    index = stored.index
    for write in writes:
        if write.entry > stored.index and not state.difference():
            break
        state.follow(write.request)
        index = max(index, write.entry)
    if difference := state.difference():
        return Resumption(stored.index, None, f"its database contradicts its log in {difference}")
    doubt = ""
    if not stored.has_exact_index:
        # etcd has replayed the entries before its last start too, and has served that result.
        start = max((write.entry for write in writes if write.request is None), default=0)
        topics = (Topic.ALARM, Topic.LEASE, Topic.KEYS)
        doubt = state.find_unknown_outcome(_read_writes(log, member_id, topics, max(index, start)))
    return Resumption(index, state.last_switch, doubt)


def _read_writes(
    log: Log, member_id: int, topics: Sequence[Topic], after: int = 0
) -> Iterator[_Write]:
    for entry in log.read(log.indexes(topics, after)):
        request = decode_entry(entry)
        if is_start_of(member_id, request):
            yield _Write(entry.index, None)
        elif isinstance(request, InternalRequest) and (write := request.write()) is not None:
            yield _Write(entry.index, write)


class _State:
    """Follows the alarms, and the leases that the database has. None means unknown."""

    def __init__(
        self, stored: DatabaseSummary, writes: Sequence[_Write], *, is_whole: bool
    ) -> None:
        self._stored = stored
        # What the log never mentions is as in the database.
        self._alarms: dict[Alarm, bool | None] = dict.fromkeys(stored.alarms, True)
        self._leases: dict[int, bool | None] = {}
        self.last_switch: AlarmSwitch | None = None
        at_first = False if is_whole else None
        for _, request in writes:
            if (alarm := _alarm_of(request)) is not None:
                self._alarms[alarm] = at_first
            elif isinstance(request, pb.LeaseGrantRequest) and request.ID in stored.leases:
                self._leases[request.ID] = at_first

    def difference(self) -> str:
        """Names something that is known to differ from the database, or returns ""."""
        for alarm, is_raised in self._alarms.items():
            if is_raised not in (None, alarm in self._stored.alarms):
                return f"the alarm {pb.AlarmType(alarm[0]).name}"
        absent = (id for id, exists in self._leases.items() if exists is False)
        return next((f"the lease {id:x}" for id in absent), "")

    def follow(self, request: Message | None) -> None:
        match request:
            case None:
                self.last_switch = None
            case pb.AlarmRequest() if (alarm := _alarm_of(request)) is not None:
                was_raised = self._is_raised(request.alarm)
                self._alarms[alarm] = request.action == pb.AlarmAction.ACTIVATE
                is_raised = self._is_raised(request.alarm)
                if is_raised != was_raised:
                    is_known = is_raised is not None
                    switch = AlarmSwitch(request.alarm, bool(is_raised))
                    self.last_switch = switch if is_known else None
            case pb.LeaseGrantRequest(ID=id) if id in self._leases:
                if request.TTL <= MAX_TTL_SECONDS and not self._leases[id]:
                    self._leases[id] = None if self._may_block(*BLOCKING_ALARMS) else True
            case pb.LeaseRevokeRequest(ID=id) if self._leases.get(id, False) is not False:
                may_fail = self._stored.has_had_accounts or self._may_block(pb.AlarmType.CORRUPT)
                self._leases[id] = None if may_fail else False

    def _is_raised(self, kind: int) -> bool | None:
        states = {state for alarm, state in self._alarms.items() if alarm[0] == kind}
        return True if True in states else None if None in states else False

    def _may_block(self, *kinds: int) -> bool:
        return any(self._is_raised(kind) is not False for kind in kinds)

    def find_unknown_outcome(self, later: Iterator[_Write]) -> str:
        """Returns a doubt if one of the `later` writes may have failed for a past cause."""
        unknown_alarms = {
            alarm
            for alarm, is_raised in self._alarms.items()
            if is_raised is None and alarm not in self._stored.alarms
        }
        unknown_leases = {id for id, exists in self._leases.items() if exists is None}
        first_write = 0
        writes_before: dict[Alarm, int] = {}
        first_uses: dict[int, int] = {}
        for entry, request in later:
            suspect = 0
            match request:
                case pb.AlarmRequest() if (alarm := _alarm_of(request)) in unknown_alarms:
                    writes_before.setdefault(alarm, first_write)
                    if request.action == pb.AlarmAction.DEACTIVATE:
                        suspect = writes_before[alarm]
                case pb.LeaseGrantRequest(ID=id) if id in unknown_leases:
                    unknown_leases.remove(id)
                    suspect = first_uses.get(id, 0)
            if suspect:
                return (
                    f"its files do not show whether etcd has accepted the write in entry {suspect},"
                    f" which depends on the alarm or lease of entry {entry}"
                )
            if not isinstance(request, pb.AlarmRequest):
                first_write = first_write or entry
            for id in _leases_of(request):
                first_uses.setdefault(id, entry)
        return ""


def _alarm_of(request: Message | None) -> Alarm | None:
    """Returns the blocking alarm that a request raises or disarms, if it does."""
    if (
        isinstance(request, pb.AlarmRequest)
        and request.alarm in BLOCKING_ALARMS
        and request.action in (pb.AlarmAction.ACTIVATE, pb.AlarmAction.DEACTIVATE)
    ):
        return request.alarm, request.memberID
    return None


def _leases_of(request: Message | None) -> Iterator[int]:
    """Yields the leases to which a request attaches keys."""
    inner = requests_in(request, nested=True) if isinstance(request, pb.TxnRequest) else (request,)
    return (each.lease for each in inner if isinstance(each, pb.PutRequest))
