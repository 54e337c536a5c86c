"""`vardctl top` is `status --watch` with the options, JSON and exit statuses of release 0.1."""

import asyncio
import json
from dataclasses import replace
from typing import Any, Final

import click

from vard_http.client import AsyncClient
from vard_http.ctl import status
from vard_http.ctl.console import ExitCode, command_error, console, echo
from vard_http.ctl.options import go_command
from vard_http.ctl.session import Session
from vard_http.health.poll import Observer, Prober
from vard_http.health.snapshot import ClusterSnapshot, Sample

_SHORTEST_INTERVAL_SECONDS: Final = 0.1

_NOT_MEASURED: Final = (
    *("writes", "reads", "quorum_reads", "refused", "watchers", "round_trip", "memory", "cpu"),
    *("request_p50", "request_p99", "fsync_p50", "fsync_p99", "slow_fsyncs"),
)
"""Fields of a member in the JSON that are always null, which stands for an unknown figure."""


@go_command("top")
def top(session: Session, once: bool, interval: float, output: str | None) -> None:
    """Show the members until Ctrl-C, as `status --watch` does.

    In a pipe, with --once or as JSON they are shown once. The status is 2 if no member answers.
    Rates and latencies are on the page at /ui and in /metrics.
    """
    if interval < _SHORTEST_INTERVAL_SECONDS:
        raise command_error(
            ExitCode.BAD_ARGUMENTS, f"an interval is at least {_SHORTEST_INTERVAL_SECONDS:g}s"
        )
    as_json = (output or session.options.output) == "json"
    if not (once or as_json) and console().is_terminal and not console().is_dumb_terminal:
        context = click.get_current_context()
        context.obj = Session(replace(session.options, output="simple"))
        context.invoke(status.status, watch=True, interval=interval)
        return
    snapshot = asyncio.run(_poll(session))
    if snapshot.unreachable_message:
        raise command_error(ExitCode.BAD_CONNECTION, snapshot.unreachable_message)
    if as_json:
        members = [_member(snapshot, member.id) for member in snapshot.members]
        echo(json.dumps({"cluster": _cluster(snapshot), "members": members}, indent=2))
    else:
        console().print(status.format_table(snapshot))


async def _poll(session: Session) -> ClusterSnapshot:
    timeout = session.options.timeout or session.options.total_timeout
    async with session.new_client(AsyncClient) as client:
        return await Observer(Prober(client, timeout), session.endpoints).poll()


def _cluster(snapshot: ClusterSnapshot) -> dict[str, Any]:
    answered = [figures for _, figures in snapshot.named_metrics()]
    voters = len(snapshot.members) - sum(figures.role == "learner" for figures in answered)
    oldest = min(answered, key=lambda figures: figures.started or 0.0, default=None)
    return {
        "cluster_id": snapshot.cluster_id,
        "leader": snapshot.name(snapshot.leader),
        "term": snapshot.term,
        "elections": None if oldest is None else int(oldest.leader_changes or 0),
        "answering": len(answered),
        "members": len(snapshot.members),
        "quorum": voters // 2 + 1,
    }


def _member(snapshot: ClusterSnapshot, member_id: str) -> dict[str, Any]:
    answer = snapshot.results[member_id]
    figures = answer.metrics if isinstance(answer, Sample) else None
    return {
        "name": snapshot.name(member_id),
        "role": figures.role if figures else status.UNREACHABLE,
        "reason": "" if isinstance(answer, Sample) else answer.reason,
        "term": figures and figures.term,
        "commit": figures and figures.commit,
        "applied": figures and figures.applied,
        "lag": figures and snapshot.lag(figures),
        "database": figures and figures.database,
        **dict.fromkeys(_NOT_MEASURED),
    }
