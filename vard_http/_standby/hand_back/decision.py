"""Decides which side's fence may be removed, as a pure function of the journal and the members."""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from vard_http._protobuf.fences import alarms_of_hand_back, is_hand_back_fence
from vard_http._protobuf.messages import AlarmType
from vard_http._standby.hand_back.journal import Record, Step
from vard_http._standby.liveness import NOT_RESPONDING, Evidence, Liveness, judge
from vard_http._statemachine.mvcc.standby.state import SourceMember

REMEDY_FOR_QUOTA: Final = (
    "give etcd a --quota-backend-bytes well above the snapshot's size, and restore it again into"
    " empty directories"
)
"""A restart would keep a NOSPACE alarm, and `etcdctl alarm disarm` would remove the fence too."""


class Side(Enum):
    OLD = auto()
    ETCD = auto()
    UNKNOWN = auto()
    """Something responds that may be either."""
    NOBODY = auto()


class Endpoint(NamedTuple):
    """Holds what was found at one URL. The fields after `error` are known only with a quorum."""

    url: str
    side: Side
    error: str = ""
    cluster_id: int = 0
    member_id: int = 0
    alarms: frozenset[tuple[int, int]] = frozenset()
    members: Sequence[SourceMember] = ()

    @property
    def accepts_writes(self) -> bool:
        return not self.error and all(kind != AlarmType.CORRUPT for kind, _ in self.alarms)

    @property
    def fences(self) -> set[int]:
        return {member_id for _, member_id in self.alarms if is_hand_back_fence(member_id)}

    def was_disarmed(self, fence: int) -> bool:
        """Returns whether this is the old cluster, and it lacks that fence."""
        is_serving = self.side is Side.OLD and not self.error
        return is_serving and (AlarmType.CORRUPT, fence) not in self.alarms


class Undo(NamedTuple):
    url: str


class Release(NamedTuple):
    """Says that etcd's fence may be removed if all these members have the snapshot's data."""

    members: Sequence[Endpoint]


class Released(NamedTuple):
    url: str


class Wait(NamedTuple):
    reason: str


class Conflict(NamedTuple):
    """Says that somebody may have acted outside this journal.

    The usual remedies could then lose writes.
    """

    reason: str


class Unfenced(NamedTuple):
    """Says that an etcd accepts writes without a release.

    Only its data shows which side to keep.
    """

    url: str

    @property
    def reason(self) -> str:
        return (
            f"{self.url} accepts writes, so it was not restored from the snapshot (check its"
            " --data-dir), or was disarmed by hand"
        )


_MAY_BE_OUTDATED: Final = (
    "a version before 0.13 has begun this hand-back, so its fence may have been disarmed, and the"
    " old cluster does not respond. To undo it, stop etcd, start the old cluster, and repeat this"
    " command. To finish it, if you are sure that nobody has disarmed it, add --accept-snapshot"
)


def decide(
    record: Record, endpoints: Sequence[Endpoint], *, prefers_undo: bool
) -> Undo | Release | Released | Wait | Conflict | Unfenced:
    """Chooses the next action. Without `prefers_undo`, the old cluster is expected to stop."""
    old = [endpoint for endpoint in endpoints if endpoint.side in (Side.OLD, Side.UNKNOWN)]
    serving = [endpoint for endpoint in old if endpoint.side is Side.OLD and not endpoint.error]
    etcd = [endpoint for endpoint in endpoints if endpoint.side is Side.ETCD and not endpoint.error]
    evidence = Evidence(
        responding_urls=[endpoint.url for endpoint in old], has_quorum=bool(serving)
    )
    liveness = judge(evidence).liveness
    disarmed = [endpoint for endpoint in endpoints if endpoint.was_disarmed(record.fence)]
    if any(each.fences.difference(alarms_of_hand_back(record.fence)) for each in disarmed):
        return Conflict(
            "a later hand-back has superseded this one: delete this FILE and its journal"
        )
    if disarmed and record.step is Step.RELEASING:
        return Conflict(
            "the old cluster was disarmed after the release of etcd had begun, so each may have"
            " writes that the other lacks: stop the one that you give up, and delete this FILE and"
            " its journal"
        )
    for endpoint in etcd:
        if endpoint.accepts_writes and endpoint.cluster_id != record.etcd_id:
            unfenced = Unfenced(endpoint.url)
            return unfenced if prefers_undo else Wait(unfenced.reason)
    must_undo = record.step in (Step.SAVING, Step.UNDOING)
    may_undo = must_undo or (prefers_undo and record.step is Step.SWITCHING)
    if may_undo and liveness is Liveness.SERVING:
        return Undo(serving[0].url)
    if must_undo:
        return Wait(f"the old cluster does not serve ({_errors(endpoints, record.old_urls)})")
    if liveness not in NOT_RESPONDING and not _may_keep_running(record, old):
        if old[0].side is Side.UNKNOWN:
            return Wait(f"{old[0].url} may be the old cluster: {old[0].error}")
        # Reads and keepalives pass the fence, so a lock could have a holder on each side.
        return Wait(
            f"the old cluster still runs at {old[0].url}: stop all its members, or see"
            " --source-isolated"
        )
    if not etcd:
        errors = _errors(endpoints, record.etcd_urls)
        return Wait(f"etcd does not serve ({errors}); if it is elsewhere, give --to")
    for endpoint in endpoints:
        # It may turn out to be another cluster, or to accept writes.
        if (
            endpoint.side is Side.ETCD
            and endpoint.error
            and not any(other.accepts_writes for other in etcd)
        ):
            return Wait(f"{endpoint.url} does not serve yet: {endpoint.error}")
    decision = _decide_for_etcd(record, etcd)
    if isinstance(decision, Release) and not (record.has_strict_fence or serving):
        return Conflict(_MAY_BE_OUTDATED)
    return decision


def _may_keep_running(record: Record, old: Sequence[Endpoint]) -> bool:
    fence = (AlarmType.CORRUPT, record.fence)
    return record.is_isolated and all(fence in endpoint.alarms for endpoint in old)


def _decide_for_etcd(record: Record, etcd: Sequence[Endpoint]) -> Release | Released | Wait:
    first = etcd[0]
    fence = (AlarmType.CORRUPT, record.fence)
    for endpoint in etcd:
        if endpoint.cluster_id != first.cluster_id:
            return Wait(
                f"{first.url} and {endpoint.url} are different clusters: restore all members with"
                " the same --initial-cluster and --initial-cluster-token"
            )
    if all(endpoint.accepts_writes for endpoint in etcd):
        return Released(first.url)
    for endpoint in etcd:
        if endpoint.fences - {record.fence}:
            return Wait(f"{endpoint.url} has another hand-back's snapshot, which may be outdated")
        if fence not in endpoint.alarms:
            return Wait(f"{endpoint.url} was not restored from this snapshot: check its --data-dir")
        if endpoint.alarms != {fence}:
            return Wait(f"{endpoint.url} has raised another alarm: {REMEDY_FOR_QUOTA}")
    reached = {endpoint.member_id: endpoint for endpoint in etcd}
    for member in first.members:
        if member.id not in reached:
            return Wait(
                f"etcd's member {member.name or f'{member.id:x}'} cannot be compared: start it, or"
                " add its own URL to --to"
            )
    return Release(list(reached.values()))


def _errors(endpoints: Sequence[Endpoint], urls: Sequence[str]) -> str:
    return "; ".join(
        f"{endpoint.url}: {endpoint.error or 'another cluster'}"
        for endpoint in endpoints
        if endpoint.url in urls
    )
