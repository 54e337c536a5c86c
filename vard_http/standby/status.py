"""The one source of `vardctl standby status` and the metrics, and through those of the findings."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from vard_http.backup.tree import printable_path
from vard_http.httpapi.metrics import family
from vard_http.replica import ServerReplica
from vard_http.standby.messages import Status
from vard_http.standby.progress import Progress
from vard_http.statemachine.mvcc.standby.state import Phase, StandbyState
from vard_http.util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

MAX_HEALTHY_LAG_SECONDS: Final = 10.0

_TAKEOVER_PROBLEMS: Final = {
    Phase.FENCING: "a takeover is draining the source, which rejects writes",
    Phase.DRAINED: "a takeover waits for the stop of the source, which rejects writes",
    Phase.ABORTING: "an aborted takeover has not removed its fence from the source yet",
}


def status_of(replica: ServerReplica, progress: Progress | None) -> Status:
    """`progress` is the leader's, and None on a member that cannot reach a leader."""
    store = replica.mvcc
    revision = store.revisions.revision
    if not replica.is_standby:
        name = Phase.PROMOTED.value if store.standby else "none"
        return Status(state=name, healthy=store.standby is not None, revision=revision)
    state = store.standby or StandbyState()
    if progress is None:
        progress = Progress(replica.clock.time_ns, state.verified_at_ns)
        progress.problem = "the standby's leader cannot be reached"
    problem = _problem(state, progress, has_alarm=bool(store.alarms.raised))
    source_revision = max(revision, progress.source_revision)
    age = max(0, replica.clock.time_ns() - state.verified_at_ns) / NANOSECONDS_PER_SECOND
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
        abort_reason=state.abort_reason,
    )


def _name(state: StandbyState, progress: Progress) -> str:
    if state.phase is Phase.FOLLOWING:
        if state.stop_reason:
            return "stopped"
        if progress.is_seeding or not state.is_seeded:
            return "seeding"
    return state.phase.value


def _problem(state: StandbyState, progress: Progress, *, has_alarm: bool) -> str:
    found = (
        _TAKEOVER_PROBLEMS.get(state.phase),
        state.stop_reason or progress.problem or progress.hash_problem,
    )
    if any(found):
        return "; ".join(filter(None, found))
    if has_alarm:
        return "the standby has an alarm, which would stop writes after a promotion"
    if progress.lag_seconds > MAX_HEALTHY_LAG_SECONDS:
        return f"the standby is more than {MAX_HEALTHY_LAG_SECONDS:.0f} s behind"
    return "" if state.verified_at_ns else "the copy has not been verified yet"


def metrics_of(status: Status) -> Iterator["Metric"]:
    if status.state == "none":
        return
    yield family("vard_standby_state", {(status.state,): 1}, "state")
    yield family("vard_standby_failing", {(status.problem,): int(not status.healthy)}, "reason")
    if status.state != Phase.PROMOTED:
        yield family("vard_standby_lag_revisions", status.lag_revisions)
        yield family("vard_standby_lag_seconds", status.lag_seconds)
        yield family("vard_standby_verified_revision", status.verified_revision)
