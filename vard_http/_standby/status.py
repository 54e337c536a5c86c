"""The one source of `vardctl standby status` and the metrics, and through those of the findings."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from vard_http._api.http.metrics import family
from vard_http._protobuf.fences import STRICT_FENCES, is_hand_back_fence
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import ServerReplica
from vard_http._standby.messages import (
    AFTER_PROMOTION,
    START_SOURCE,
    UNWATCHED,
    Comparison,
    Status,
)
from vard_http._standby.old_source import PROBLEMS_AND_ADVICE
from vard_http._standby.phases import FENCED
from vard_http._standby.progress import Progress, stored_bound_ns
from vard_http._standby.tasks import now
from vard_http._statemachine.mvcc.standby.state import Phase, StandbyState
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util import system
from vard_http._util.formatting import printable_path
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

MAX_HEALTHY_LAG_SECONDS: Final = 10.0

_TAKEOVER_PROBLEMS: Final = {
    Phase.FENCING: "a takeover is draining the source, which rejects writes",
    Phase.DRAINED: "a takeover waits for the stop of the source, which rejects writes",
    Phase.ABORTING: "an aborted takeover has not removed its fence from the source yet",
}

_HASH_COVERS: Final = "the hash of all keys and their uncompacted revisions; not leases or users"
_KEYS_COVER: Final = "each current key, at that revision or later; not old values, leases or users"

NO_LEADER: Final = "the standby's leader cannot be reached"
START_MEMBERS: Final = "start the standby's other members, or repair the links between them"

_HANDED_BACK: Final = (
    "a hand-back has fenced this cluster, which rejects writes",
    "unless etcd has taken its place, repeat `vardctl standby hand-back` with its FILE",
)
_HAS_ALARM: Final = (
    "this cluster rejects writes, because it has a CORRUPT alarm",
    "if a standby is taking over from it, ask that for its status; otherwise run `vardctl check`",
)


def status_of(replica: ServerReplica, progress: Progress | None, caught_up_ns: int = 0) -> Status:
    """Returns the standby's status.

    `progress` is the leader's, and None on a member that cannot reach a leader.
    """
    store = replica.mvcc
    revision = store.revisions.revision
    if not replica.is_standby:
        return _status_of_ordinary_cluster(replica, progress)
    state = store.standby or StandbyState()
    if progress is None:
        progress = Progress(replica.clock.time_ns, stored_bound_ns(replica))
        progress.inherit(caught_up_ns)
        progress.problem = NO_LEADER
    problem = _problem(state, progress, has_alarm=bool(store.alarms.raised))
    source_revision = max(revision, progress.source_revision)
    age = max(0, replica.clock.time_ns() - state.verified_at_ns) / NANOSECONDS_PER_SECOND
    covers = _KEYS_COVER if state.has_compared_keys_only else _HASH_COVERS
    remaining = max(0, state.deadline_ns - replica.clock.time_ns()) / NANOSECONDS_PER_SECOND
    is_waiting = progress.obstacle and not state.is_paused
    return Status(
        state=_name(state, progress),
        healthy=not problem,
        problem=problem,
        source=progress.url,
        revision=revision,
        source_revision=source_revision,
        lag_revisions=source_revision - revision,
        lag_seconds=round(progress.lag_seconds, 3),
        verified_revision=state.verified_revision,
        verified_seconds_ago=round(age, 3) if state.verified_at_ns else None,
        different_keys=[*map(printable_path, state.different_keys)],
        attempt=state.attempt,
        abort_reason=state.abort_reason,
        advice=_advice(state, progress) if problem else "",
        verified_covers=covers if state.verified_revision else "",
        retry_seconds=round(max(0.0, progress.next_snapshot_at - now()), 3) if is_waiting else None,
        deadline_seconds=round(remaining, 3) if state.phase in FENCED and state.wait_ns else None,
        has_strict_fences=replica.supports(STRICT_FENCES),
    )


def _status_of_ordinary_cluster(replica: ServerReplica, progress: Progress | None) -> Status:
    store = replica.mvcc
    status = Status(
        state="none",
        revision=store.revisions.revision,
        has_strict_fences=replica.supports(STRICT_FENCES),
    )
    if store.standby is None:
        return status
    status = replace(
        status,
        state=Phase.PROMOTED.value,
        source_id=store.standby.source_id,
        promoted_revision=promoted_revision(store),
        was_forced=was_forced(store),
    )
    if fences := store.alarms.members(AlarmType.CORRUPT):
        problem, advice = _HANDED_BACK if any(map(is_hand_back_fence, fences)) else _HAS_ALARM
        return replace(status, state="fenced", problem=problem, advice=advice)
    status = replace(status, healthy=True)
    if progress is None:
        return status
    return with_old_source(status, progress.old_source_url, progress.old_source_comparison)


def promoted_revision(store: MvccStore) -> int:
    """Returns the revision at which a promoted cluster began to accept writes."""
    return max(store.standby.drained_revision if store.standby else 0, store.revisions.bumped_to)


def was_forced(store: MvccStore) -> bool:
    """Returns whether a promoted cluster was forced, which raises the revision past any drain."""
    return store.standby is not None and promoted_revision(store) != store.standby.drained_revision


def with_old_source(status: Status, url: str, comparison: Comparison = "unknown") -> Status:
    """Adds to the status of a promoted cluster that its source serves at `url`, if there is one."""
    if not url or status.state != Phase.PROMOTED:
        return status
    problem, advice = PROBLEMS_AND_ADVICE[comparison]
    return replace(
        status,
        healthy=False,
        problem=problem.format(url=url),
        advice=advice,
        old_source=url,
        old_source_comparison=comparison,
    )


def _is_unwatched(state: StandbyState, progress: Progress) -> bool:
    is_unbroken = progress.fence_watch.is_unbroken(system.seconds_since_boot())
    return state.phase is Phase.DRAINED and not is_unbroken


def _advice(state: StandbyState, progress: Progress) -> str:
    if progress.problem == NO_LEADER:
        return START_MEMBERS
    if _is_unwatched(state, progress):
        return START_SOURCE
    if state.phase in FENCED:
        return "unless it is still running, repeat `vardctl standby takeover` with its options"
    if state.phase is Phase.ABORTING:
        disarm = "if this lasts, run `etcdctl alarm disarm` on the source, as root"
        return START_SOURCE if progress.is_source_stopped else disarm
    if state.stop_reason:
        return "if the original source is back, run `vardctl standby resume`"
    if state.is_paused:
        return "run `vardctl standby resume`"
    if progress.is_source_unreachable and state.is_seeded:
        return START_SOURCE
    obstacle = progress.obstacle
    return f"{obstacle.remedy}; `vardctl standby resume` tries again at once" if obstacle else ""


def _name(state: StandbyState, progress: Progress) -> str:
    if state.phase is Phase.FOLLOWING:
        if state.stop_reason:
            return "stopped"
        if state.is_paused:
            return "paused"
        if progress.is_seeding or not state.is_seeded:
            return "seeding"
    return state.phase.value


def _problem(state: StandbyState, progress: Progress, *, has_alarm: bool) -> str:
    if state.is_paused and not state.stop_reason:
        return "the operator has paused the standby"
    found = (
        UNWATCHED if _is_unwatched(state, progress) else _TAKEOVER_PROBLEMS.get(state.phase),
        state.stop_reason or progress.problem or progress.hash_problem,
        "new users or passwords wait for a snapshot" if progress.lacks_passwords else "",
        str(progress.obstacle or ""),
    )
    if any(found):
        return "; ".join(filter(None, found))
    if has_alarm:
        return "the standby has an alarm, which would stop writes after a promotion"
    if progress.lag_seconds > MAX_HEALTHY_LAG_SECONDS:
        return f"the standby is more than {MAX_HEALTHY_LAG_SECONDS:.0f} s behind"
    return "" if state.verified_at_ns else "the copy has not been verified yet"


def metrics_of(status: Status) -> Iterator[Metric]:
    if status.state == "none":
        return
    yield family("vard_standby_state", {(status.state,): 1}, "state")
    yield family("vard_standby_failing", {(status.problem,): int(not status.healthy)}, "reason")
    yield family("vard_standby_old_source_serves", int(bool(status.old_source)))
    if status.state not in AFTER_PROMOTION:
        yield family("vard_standby_lag_revisions", status.lag_revisions)
        yield family("vard_standby_lag_seconds", status.lag_seconds)
        yield family("vard_standby_verified_revision", status.verified_revision)
