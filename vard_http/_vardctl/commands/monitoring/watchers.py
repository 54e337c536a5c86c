"""`vardctl watchers`, which shows who watches what, and who lags."""

from typing import Final

import click

from vard_http._monitoring.reports.messages import (
    MAX_ROWS,
    WatcherGroup,
    WatchersQuery,
    WatchersReport,
)
from vard_http._util.formatting import pluralize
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
from vard_http._vardctl.output.formatting import format_filled_columns
from vard_http._vardctl.session import Session, pass_session

_HEADER: Final = ("BEHIND", "STATE", "COUNT", "MEMBER", "API", "RANGE", *CLIENT_HEADER)


@click.command()
@click.option(
    "--limit",
    "-n",
    type=click.IntRange(1, MAX_ROWS),
    metavar="N",
    default=100,
    help="Show N rows. [default: 100]",
)
@output_option
@pass_session
def watchers(session: Session, limit: int, output: str | None) -> None:
    """List the watchers of all members by client and range, those that lag first.

    BEHIND is the number of revisions that a v3 watcher has yet to be sent, or the number of events
    that wait for a v2 watcher.
    """
    report = fetch_report(session, "watchers", WatchersQuery(limit), WatchersReport)
    if session.wants_json(output):
        echo_json(to_json(report), indent=2)
    else:
        if report.watchers:
            echo(format_filled_columns(_HEADER, [_cells(group) for group in report.watchers]))
        summary = f"{pluralize(report.total, 'watcher', 'watchers')}, {report.lagging} behind"
        hidden = report.total - sum(group.count for group in report.watchers)
        echo(f"{summary}; {hidden} not shown because of --limit" if hidden else summary)
    print_caveats(report)


def _cells(group: WatcherGroup) -> tuple[str, ...]:
    state = "catching up" if group.behind else "up to date"
    return (
        str(group.behind),
        "not reading" if group.blocked else state,
        str(group.count),
        format_name(group.member),
        group.api,
        format_range(group.key, group.range_end),
        *client_cells(group.client),
    )
