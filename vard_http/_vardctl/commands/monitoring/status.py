"""`vardctl status`, which shows the members and the load on each API."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final

import click
from rich.live import Live
from rich.text import Text

from vard_http._command_line.words import reject_unused
from vard_http._monitoring.diagnosis.metrics import ApiMetrics
from vard_http._monitoring.diagnosis.poll import Observer, Prober
from vard_http._monitoring.diagnosis.snapshot import ClusterSnapshot, PollFailure, Sample
from vard_http._util.escapes import one_line
from vard_http._util.formatting import UNKNOWN, format_rate, format_seconds, format_size
from vard_http._vardctl.apis.probe import poll_once, run_with_prober
from vard_http._vardctl.goflags import GO_DURATION
from vard_http._vardctl.output.console import ExitCode, console, echo_json, interruptible
from vard_http._vardctl.output.formatting import column_widths, format_row
from vard_http._vardctl.session import Session, pass_session

UNREACHABLE: Final = "unreachable"

_HEADER: Final = ("MEMBER", "ID", "ROLE", "TERM", "INDEX", "VERSION", "DB", "URL")
_API_HEADER: Final = ("API", "REQ/S", "P99", "DATA", "QUOTA", "WATCHERS")
_ROLE_COLUMN: Final = _HEADER.index("ROLE")
_ROLE_STYLES: Final = {"leader": "bold green", UNREACHABLE: "bold red", "candidate": "yellow"}


@click.command()
@click.option("--watch", "-w", is_flag=True, help="Keep refreshing until Ctrl-C.")
@click.option(
    "--interval",
    type=GO_DURATION,
    metavar="DURATION",
    default=2.0,
    help="Refresh interval for --watch. [default: 2s]",
)
@pass_session
def status(session: Session, watch: bool, interval: float) -> int:
    """Show each member's role, term, index, version and database size.

    A second table has the requests per second and the p99 latency of the last 30 seconds, the data
    and the watchers of v2 and of v3.

    The exit status is 0 if all members respond and there is a leader, 2 if none responds, and
    otherwise 5. With --watch it is 0.
    """
    if not watch:
        reject_unused("without --watch", "interval")
    if watch:
        with interruptible():
            run_with_prober(session, lambda prober: _watch(session, prober, interval))
    snapshot = poll_once(session)
    _print_snapshot(session, snapshot)
    roles = [row["role"] for row in member_rows(snapshot)]
    return ExitCode.SUCCESS if is_healthy(roles) else ExitCode.UNHEALTHY


async def _watch(session: Session, prober: Prober, interval: float) -> None:
    """Polls forever. A terminal redraws one table; a pipe gets one table or document per poll."""
    observer = Observer(prober, session.endpoints)
    if session.wants_json() or not console().is_terminal:
        while True:
            _print_snapshot(session, await observer.poll())
            await asyncio.sleep(interval)
    with Live(console=console(), auto_refresh=False) as display:
        while True:
            display.update(_format_status(await observer.poll()), refresh=True)
            await asyncio.sleep(interval)


def _print_snapshot(session: Session, snapshot: ClusterSnapshot) -> None:
    if session.wants_json():
        echo_json({"members": list(member_rows(snapshot)), "apis": _apis_json(snapshot.apis())})
    else:
        console().print(_format_status(snapshot))


def member_rows(snapshot: ClusterSnapshot) -> Iterator[dict[str, Any]]:
    """Yields the JSON object for each member, sorted by name.

    `index` is the applied Raft index, `database` is in bytes, and `reason` says why the member did
    not respond. `snapshot` is the progress of a snapshot that it receives, and is absent otherwise.
    """
    for member in snapshot.members:
        result = snapshot.results[member.id]
        sample = result if isinstance(result, Sample) else None
        transfer = snapshot.transfer_to(member.id)
        yield {
            "name": member.name,
            "id": member.id,
            "role": sample.metrics.role if sample else UNREACHABLE,
            "url": sample.address if sample else ",".join(member.client_urls),
            "term": sample.metrics.term if sample else None,
            "index": sample.metrics.applied if sample else None,
            "version": sample.metrics.version if sample else "",
            "database": sample.metrics.database if sample else None,
            "reason": f"({result.reason})" if isinstance(result, PollFailure) else "",
            "apis": _apis_json(sample.metrics.apis if sample else {}),
            **({"snapshot": asdict(transfer)} if transfer else {}),
        }


def _apis_json(apis: Mapping[str, ApiMetrics]) -> dict[str, dict[str, Any]]:
    return {api: asdict(metrics) for api, metrics in apis.items()}


def is_healthy(roles: Sequence[str]) -> bool:
    """Returns whether all members respond and one of them is the leader."""
    return UNREACHABLE not in roles and "leader" in roles


def _format_status(snapshot: ClusterSnapshot) -> Text:
    """Returns the table of members, and that of the APIs if the members report on them."""
    rows = [_api_cells(api, metrics) for api, metrics in snapshot.apis().items()]
    lines = [format_table(snapshot)]
    if rows:
        widths = column_widths([_API_HEADER, *rows])
        lines.append(Text(f"\n{format_row(_API_HEADER, widths)}", style="dim"))
        lines += (Text(format_row(row, widths)) for row in rows)
    return Text("\n").join(lines)


def _api_cells(api: str, metrics: ApiMetrics) -> tuple[str, ...]:
    return (
        api,
        format_rate(metrics.requests_per_second),
        UNKNOWN if metrics.p99_seconds is None else format_seconds(metrics.p99_seconds),
        format_size(metrics.data_bytes),
        format_size(metrics.quota_bytes),
        str(metrics.watchers),
    )


def format_table(snapshot: ClusterSnapshot) -> Text:
    """Returns a table with a row for each member, or the reason why no member is known."""
    if snapshot.unreachable_message:
        return Text(snapshot.unreachable_message, style=_ROLE_STYLES[UNREACHABLE])
    rows = [_table_cells(row) for row in member_rows(snapshot)]
    widths = column_widths([_HEADER, *rows])
    header = format_row(_HEADER, widths)
    role_start = header.index(_HEADER[_ROLE_COLUMN])
    lines = [Text(header, style="dim")]
    for row in rows:
        line = Text(format_row(row, widths))
        role = row[_ROLE_COLUMN]
        line.stylize(_ROLE_STYLES.get(role, ""), role_start, role_start + len(role))
        lines.append(line)
    lines += (
        Text(f"{one_line(snapshot.name(member.id))} is {transfer}", style="yellow")
        for member in snapshot.members
        if (transfer := snapshot.transfer_to(member.id))
    )
    return Text("\n").join(lines)


def _table_cells(row: Mapping[str, Any]) -> tuple[str, ...]:
    return (
        row["name"] or UNKNOWN,
        row["id"],
        row["role"],
        str(row["term"] or UNKNOWN),
        str(row["index"] or UNKNOWN),
        row["version"] or UNKNOWN,
        format_size(row["database"]),
        f"{row['url']}  {row['reason']}".strip(),
    )
