"""`vardctl top`, which shows the members and their busiest clients."""

import time
from collections.abc import Iterator, Sequence
from typing import Any, Final, Literal

import click
from rich.live import Live
from rich.text import Text

from vard_http._api.common.accounting.traffic import MAX_WINDOW_SECONDS
from vard_http._command_line.json_output import is_only_json
from vard_http._command_line.words import reject_unused
from vard_http._monitoring.diagnosis.snapshot import ClusterSnapshot, Sample
from vard_http._monitoring.reports.messages import (
    MAX_TRAFFIC_ROWS,
    TrafficQuery,
    TrafficReport,
    TrafficRow,
)
from vard_http._util.formatting import UNKNOWN, format_rate, format_size
from vard_http._vardctl.apis.probe import poll_once
from vard_http._vardctl.apis.reports import (
    CLIENT_HEADER,
    KEY_COLUMNS,
    caveats,
    client_cells,
    fetch_report,
    to_json,
)
from vard_http._vardctl.commands.monitoring.status import UNREACHABLE, format_table
from vard_http._vardctl.goflags import GO_DURATION, GoCommand
from vard_http._vardctl.options import no_arguments, output_option
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    console,
    echo_error,
    echo_json,
    interruptible,
)
from vard_http._vardctl.output.formatting import format_filled_columns, shorten
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import ClientError

_MIN_INTERVAL_SECONDS: Final = 0.1

_OVERVIEW_ROWS: Final = 4
_SINGLE_TABLE_ROWS: Final = 20
"""Without --limit, each table has this many rows by requests, and as many by bytes."""

_TABLES: Final = ("activity", "client", "method", "prefix")
_TITLES: Final = {
    "activity": "Who does what",
    "client": "By client",
    "method": "By method",
    "prefix": "By key prefix",
}
_HEADER: Final = ("REQ/S", "IN/S", "OUT/S", "ERR/S", "API", "METHOD", "PREFIX", *CLIENT_HEADER)

_UNMEASURED_FIELDS: Final = (
    *("writes", "reads", "quorum_reads", "refused", "watchers", "round_trip", "memory", "cpu"),
    *("request_p50", "request_p99", "fsync_p50", "fsync_p99", "slow_fsyncs"),
)
"""With `-o json`, a member has these fields, which are always null."""


@click.command(cls=GoCommand)
@click.option("--once", is_flag=True, help="Print once and exit, as in a pipe.")
@click.option(
    "--interval",
    type=GO_DURATION,
    metavar="DURATION",
    default=2.0,
    help="Refresh interval. [default: 2s]",
)
@click.option(
    "--window",
    type=GO_DURATION,
    metavar="DURATION",
    default=60.0,
    help="Average over this time, at most 10m. [default: 1m]",
)
@click.option("--by", type=click.Choice(_TABLES), help="Show only this table, with more rows.")
@click.option(
    "--sort",
    type=click.Choice(["requests", "bytes"]),
    default="requests",
    help="Order of the rows. [default: requests]",
)
@click.option(
    "--limit",
    "-n",
    type=click.IntRange(1, MAX_TRAFFIC_ROWS),
    metavar="N",
    help="Show the N rows with the most requests, and the N with the most bytes.",
)
@output_option
@no_arguments
@pass_session
def top(
    session: Session,
    once: bool,
    interval: float,
    window: float,
    by: str | None,
    sort: Literal["requests", "bytes"],
    limit: int | None,
    output: str | None,
) -> None:
    """Show who sends requests, by client, method and key prefix, until Ctrl-C.

    It shows the members, and then requests and bytes per second for both APIs and the whole
    cluster. In a pipe, with --once or as JSON, it prints once. The exit status is 2 if no member
    responds.
    """
    if once:
        reject_unused("with --once", "interval")
    if interval < _MIN_INTERVAL_SECONDS:
        reason = f"--interval must be at least {_MIN_INTERVAL_SECONDS:g}s"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    if not 0 < window <= MAX_WINDOW_SECONDS:
        raise command_error(ExitCode.BAD_ARGUMENTS, "--window must be above 0 and at most 10m")
    as_json = session.wants_json(output)
    default_limit = _SINGLE_TABLE_ROWS if by or as_json else _OVERVIEW_ROWS
    query = TrafficQuery(window, limit or default_limit, sort)
    tables = (by,) if by else _TABLES
    if not (once or as_json) and console().is_terminal and not console().is_dumb_terminal:
        with interruptible():
            _refresh_forever(session, query, tables, interval)
    snapshot = poll_once(session)
    traffic, notes = _fetch_traffic(session, query)
    if as_json:
        members = [_member_json(snapshot, member.id) for member in snapshot.members]
        document = {"cluster": _cluster_json(snapshot), "members": members}
        echo_json({**document, "traffic": to_json(traffic)}, indent=2)
    else:
        console().print(Text("\n").join(_lines(snapshot, traffic, tables)))
    for note in notes:
        echo_error(note)


def _refresh_forever(
    session: Session, query: TrafficQuery, tables: Sequence[str], interval: float
) -> None:
    _ = session.client  # This prompts for a password before the display takes over the terminal.
    with Live(console=console(), auto_refresh=False) as display:
        while True:
            try:
                snapshot = poll_once(session)
            except CommandError as error:
                lines = [Text(error.message or "", style="bold red")]
            else:
                traffic, notes = _fetch_traffic(session, query)
                lines = [Text(note, style="yellow") for note in notes]
                lines += _lines(snapshot, traffic, tables)
            display.update(Text("\n", no_wrap=True, overflow="ellipsis").join(lines), refresh=True)
            time.sleep(interval)


def _fetch_traffic(session: Session, query: TrafficQuery) -> tuple[TrafficReport | None, list[str]]:
    """Returns the traffic, if it is available, and notes on what is missing.

    A failure is no error, because the members are shown without credentials, and for any server.
    """
    try:
        traffic = fetch_report(session, "traffic", query, TrafficReport)
    except ClientError as error:
        return None, [f"clients are not shown: {error}"]
    return traffic, caveats(traffic)


def _lines(
    snapshot: ClusterSnapshot, traffic: TrafficReport | None, tables: Sequence[str]
) -> Iterator[Text]:
    yield format_table(snapshot)
    if traffic is None:
        return
    totals = "; ".join(
        f"{row.api} {format_rate(row.requests)} requests/s,"
        f" {format_size(row.received)}/s in, {format_size(row.sent)}/s out"
        for row in traffic.totals
    )
    yield Text(f"\nLast {traffic.seconds:.0f}s: {totals or 'no requests'}")
    if traffic.held_back:
        cells = [(format_rate(row.waiting), *client_cells(row.client)) for row in traffic.held_back]
        yield from _table("Held back in the last 10s", ("WAITING", *CLIENT_HEADER), cells)
    rows = {
        "activity": traffic.activity,
        "client": traffic.clients,
        "method": traffic.methods,
        "prefix": traffic.prefixes,
    }
    for table in tables:
        if rows[table]:
            yield from _table(_TITLES[table], _HEADER, [_cells(row) for row in rows[table]])


def _table(title: str, names: Sequence[str], cells: Sequence[tuple[str, ...]]) -> Iterator[Text]:
    header, _, body = format_filled_columns(names, cells).partition("\n")
    yield Text(f"\n{title}", style="bold")
    yield Text(header, style="dim")
    yield Text(body)


def _cells(row: TrafficRow) -> tuple[str, ...]:
    return (
        format_rate(row.requests),
        format_size(row.received),
        format_size(row.sent),
        format_rate(row.errors or None),
        row.api,
        row.method or UNKNOWN,
        UNKNOWN if row.prefix is None else shorten(row.prefix, KEY_COLUMNS) or "(all keys)",
        *(client_cells(row.client) if row.client else (UNKNOWN,) * len(CLIENT_HEADER)),
    )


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
        **dict.fromkeys(() if is_only_json() else _UNMEASURED_FIELDS),
    }
