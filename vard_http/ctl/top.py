"""This module implements `vardctl top`, a variant of `status --watch`.

It preserves the options, JSON fields and exit statuses that the command had in release 0.1.
"""

from dataclasses import replace
from typing import Any, Final

import click

from vard_http.ctl.console import ExitCode, command_error, console, echo_json
from vard_http.ctl.goflags import GO_DURATION, GoCommand
from vard_http.ctl.options import no_arguments, output_option
from vard_http.ctl.probe import poll_once
from vard_http.ctl.session import Session, pass_session
from vard_http.ctl.status import UNREACHABLE, format_table, status
from vard_http.health.snapshot import ClusterSnapshot, Sample

_MIN_INTERVAL_SECONDS: Final = 0.1

_UNMEASURED_FIELDS: Final = (
    *("writes", "reads", "quorum_reads", "refused", "watchers", "round_trip", "memory", "cpu"),
    *("request_p50", "request_p99", "fsync_p50", "fsync_p99", "slow_fsyncs"),
)
"""These JSON fields of a member are always null, which means unknown."""


@click.command(cls=GoCommand)
@click.option("--once", is_flag=True, help="Print one table and exit, as in a pipe.")
@click.option(
    "--interval",
    type=GO_DURATION,
    metavar="DURATION",
    default=2.0,
    help="Refresh interval. [default: 2s]",
)
@output_option
@no_arguments
@pass_session
def top(session: Session, once: bool, interval: float, output: str | None) -> None:
    """Show the members until Ctrl-C, like `status --watch`.

    In a pipe, with --once or as JSON, they are printed once. The exit status is 2 if no member
    responds. Rates and latencies are in the web UI at /ui and in /metrics.
    """
    if interval < _MIN_INTERVAL_SECONDS:
        reason = f"--interval must be at least {_MIN_INTERVAL_SECONDS:g}s"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    as_json = session.wants_json(output)
    if not (once or as_json) and console().is_terminal and not console().is_dumb_terminal:
        context = click.get_current_context()
        # `status` reads only the global --output, which this command's own option may override.
        context.obj = Session(replace(session.options, output="simple"))
        context.invoke(status, watch=True, interval=interval)
        return
    snapshot = poll_once(session)
    if as_json:
        members = [_member_json(snapshot, member.id) for member in snapshot.members]
        echo_json({"cluster": _cluster_json(snapshot), "members": members}, indent=2)
    else:
        console().print(format_table(snapshot))


def _cluster_json(snapshot: ClusterSnapshot) -> dict[str, Any]:
    responding = [metrics for _, metrics in snapshot.named_metrics()]
    voters = len(snapshot.members) - sum(metrics.role == "learner" for metrics in responding)
    # The member that has been running longest has seen the most elections.
    oldest = min(responding, key=lambda metrics: metrics.started or 0.0, default=None)
    return {
        "cluster_id": snapshot.cluster_id,
        "leader": snapshot.name(snapshot.leader),
        "term": snapshot.term,
        "elections": None if oldest is None else int(oldest.leader_changes or 0),
        "answering": len(responding),
        "members": len(snapshot.members),
        "quorum": voters // 2 + 1,
    }


def _member_json(snapshot: ClusterSnapshot, member_id: str) -> dict[str, Any]:
    result = snapshot.results[member_id]
    metrics = result.metrics if isinstance(result, Sample) else None
    return {
        "name": snapshot.name(member_id),
        "role": metrics.role if metrics else UNREACHABLE,
        "reason": "" if isinstance(result, Sample) else result.reason,
        "term": metrics.term if metrics else None,
        "commit": metrics.commit if metrics else None,
        "applied": metrics.applied if metrics else None,
        "lag": snapshot.lag(metrics) if metrics else None,
        "database": metrics.database if metrics else None,
        **dict.fromkeys(_UNMEASURED_FIELDS),
    }
