"""`vardctl slow`, which lists slow requests and where their time went."""

from typing import Final

import click
import msgspec

from vard_http._api.common.accounting.slow import MAX_LISTED_REQUESTS, SlowRequest
from vard_http._monitoring.reports.messages import SlowQuery, SlowReport
from vard_http._util.formatting import format_seconds, format_size
from vard_http._vardctl.apis.reports import (
    CLIENT_HEADER,
    client_cells,
    fetch_report,
    format_name,
    format_range,
    print_caveats,
    to_json,
)
from vard_http._vardctl.options import output_option
from vard_http._vardctl.output.console import echo, echo_json
from vard_http._vardctl.output.formatting import format_filled_columns, format_time
from vard_http._vardctl.session import Session, pass_session

_HEADER: Final = (
    *("TIME", "MEMBER", "TOOK", "QUEUE", "CONSENSUS", "DISK", "READ", "SEND"),
    *("API", "METHOD", "RANGE", "IN", "OUT", "STATUS", *CLIENT_HEADER),
)


@click.command()
@click.option(
    "--limit",
    "-n",
    type=click.IntRange(1, MAX_LISTED_REQUESTS),
    metavar="N",
    default=20,
    help="Show the latest N requests. [default: 20]",
)
@output_option
@pass_session
def slow(session: Session, limit: int, output: str | None) -> None:
    """List the latest slow requests of all members, and where their time went.

    A request is slow if it takes longer than the member's --warning-unary-request-duration, or if
    DISK and READ together exceed its --warning-apply-duration. The newest request is first.
    """
    report = fetch_report(session, "slow", SlowQuery(limit), SlowReport)
    if session.wants_json(output):
        echo_json(to_json(report), indent=2, ticks_per_second=1000)
    elif report.requests:
        echo(format_filled_columns(_HEADER, [_cells(request) for request in report.requests]))
    else:
        total = format_seconds(report.thresholds.request)
        applying = format_seconds(report.thresholds.apply)
        echo(f"no slow requests (over {total} in total, or {applying} for disk and read)")
    print_caveats(report)


def _cells(request: SlowRequest) -> tuple[str, ...]:
    durations = (request.seconds, *msgspec.structs.astuple(request.phases))
    return (
        format_time(request.at / 1000),
        format_name(request.member),
        # Tenths of a millisecond are precise enough.
        *(format_seconds(round(seconds, 4)) for seconds in durations),
        request.api,
        request.method,
        format_range(request.key, request.range_end),
        format_size(request.received),
        format_size(request.sent),
        request.status,
        *client_cells(request.client),
    )
