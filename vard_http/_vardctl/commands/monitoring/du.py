"""`vardctl du`, which shows what fills the store."""

import sys
from collections.abc import Iterator
from typing import Final

import click
from msgspec.structs import replace

from vard_http._monitoring.reports.messages import (
    MAX_DEPTH,
    MAX_LARGEST_KEYS,
    MAX_ROWS,
    DeletedKeys,
    LargeKey,
    UsageNode,
    UsageQuery,
    UsageReport,
    V2UsageReport,
)
from vard_http._util.formatting import UNKNOWN, format_size
from vard_http._util.shell import shell_word
from vard_http._vardctl.api import api_flags
from vard_http._vardctl.apis.reports import KEY_COLUMNS, fetch_report, format_name, to_json
from vard_http._vardctl.apis.v2.usage import measure
from vard_http._vardctl.options import optional_argument, output_option
from vard_http._vardctl.output.console import echo, echo_error, echo_json, explain, is_v2_disabled
from vard_http._vardctl.output.formatting import (
    format_filled_columns,
    format_table,
    format_time,
    shorten,
)
from vard_http._vardctl.session import V2, Session, pass_session
from vard_http.client import ClientError, KeyNotFound, NotDirectory
from vard_http.client.requests import raw

_TREE_HEADER: Final = ("KEYS", "LIVE", "OLD", "HISTORY", "PREFIX")
_LARGEST_HEADER: Final = ("LIVE", "OLD", "LARGEST KEYS", "OBJECT")


@click.command()
@optional_argument("prefix")
@click.option(
    "--depth",
    "-d",
    type=click.IntRange(0, MAX_DEPTH - 1),
    metavar="N",
    default=2,
    help="Show N levels below PREFIX. [default: 2]",
)
@click.option(
    "--limit",
    "-n",
    type=click.IntRange(1, MAX_ROWS),
    metavar="N",
    default=10,
    help="Show the N largest entries of each directory. [default: 10]",
)
@click.option(
    "--largest",
    type=click.IntRange(0, MAX_LARGEST_KEYS),
    metavar="N",
    default=10,
    help="List the N largest keys. [default: 10]",
)
@output_option
@api_flags
@pass_session
def du(
    session: Session, prefix: str, depth: int, limit: int, largest: int, output: str | None
) -> None:
    """Show what fills the store, by key prefix, and its largest keys.

    Unless an API is chosen, it shows v3, and then v2 if that has keys there. In v2, PREFIX is a
    directory.

    LIVE is the size of the current keys and values. In v3, OLD is that of old revisions, which
    `compact` frees. Both count toward the quota. HISTORY has been compacted, and is kept as key
    history. It also shows how far back the values of deleted v3 keys reach.
    """
    query = UsageQuery(raw(prefix), depth, limit, largest)
    wants_json = session.wants_json(output)
    if session.options.api == V2:
        usage = measure(session, query, "auto")
        if wants_json:
            echo_json(to_json(usage), indent=2)
        else:
            _print_v2(usage)
        return
    report = _measure_v3(session, query)
    v2_usage = None if session.options.api else _v2_if_it_has_keys(session, query)
    if wants_json:
        v2_field = {"v2": to_json(v2_usage)} if v2_usage else {}
        echo_json({**to_json(report), **v2_field}, indent=2)
    else:
        _print_v3(report)
        if v2_usage:
            echo()
            _print_v2(v2_usage)
    if report.partial:
        echo_error("only the keys that you may read are counted")


def _measure_v3(session: Session, query: UsageQuery) -> UsageReport:
    # The server's first level only completes such a prefix: "" to "/", or "/app" to "/app/".
    levels = query.depth + 1 if query.depth and not query.prefix.endswith(b"/") else query.depth
    report = fetch_report(session, "usage", replace(query, depth=levels), UsageReport)
    report.root = _top_of(report.root, query.depth)
    return report


def _v2_if_it_has_keys(session: Session, query: UsageQuery) -> V2UsageReport | None:
    try:
        # A backup would also have all of v3, which may be far larger.
        usage = measure(session, query, "listing")
    except KeyNotFound, NotDirectory:
        return None
    except ClientError as error:
        if not is_v2_disabled(error):
            echo_error(f"v2 is not counted: {explain(error)}")
        return None
    return usage if usage.root.keys else None


def _print_v2(usage: V2UsageReport) -> None:
    rows = [(keys, live, label) for keys, live, _, _, label in _tree_rows(usage.root)]
    echo(format_table(("KEYS", "LIVE", "V2 DIRECTORY"), rows))
    if usage.largest:
        cells = [(live, key) for live, _, key, _ in map(_largest_cells, usage.largest)]
        echo(f"\n{format_table(('LIVE', 'LARGEST V2 KEYS'), cells)}")
    if usage.restricted:
        echo_error("only the v2 keys that you may read are counted")
    if usage.partial:
        echo_error(
            "v2's hidden keys are not counted; on vard_http, `vardctl du --v2` as root counts them"
        )


def _print_v3(report: UsageReport) -> None:
    echo(format_table(_TREE_HEADER, list(_tree_rows(report.root))))
    if report.largest:
        rows = [_largest_cells(large) for large in report.largest]
        echo(f"\n{format_filled_columns(_LARGEST_HEADER, rows)}")
    echo(f"\n{_summary(report)}")
    if report.history_since and sys.stdout.isatty():
        echo(f"The key history reaches back to {format_time(report.history_since)}.")
    if report.deleted is not None:
        echo("\n".join(_deleted_lines(report.deleted)))


def _top_of(root: UsageNode, depth: int) -> UsageNode:
    """Returns the tree to show. It starts at the directory PREFIX/ if that has all the keys."""
    if [child.prefix for child in root.children] == [root.prefix + b"/"] and not root.omitted:
        root = root.children[0]
    _cut(root, depth)
    return root


def _cut(node: UsageNode, depth: int) -> None:
    if not depth:
        node.children = []
        node.omitted = None
    for child in node.children:
        # A slash alone is not a level.
        _cut(child, depth if child.prefix == node.prefix + b"/" else depth - 1)


def _tree_rows(node: UsageNode, indent: str = "") -> Iterator[tuple[str, ...]]:
    yield _node_cells(node, indent + (shorten(node.prefix, KEY_COLUMNS) or "(all keys)"))
    for child in node.children:
        yield from _tree_rows(child, indent + "  ")
    if node.omitted is not None:
        yield _node_cells(node.omitted, indent + "  (others)")


def _node_cells(node: UsageNode, label: str) -> tuple[str, ...]:
    sizes = (node.live_bytes, node.old_bytes, node.history_bytes)
    return str(node.keys), *map(format_size, sizes), label


def _largest_cells(large: LargeKey) -> tuple[str, ...]:
    summary = UNKNOWN if large.object is None else format_name(large.object.summary, KEY_COLUMNS)
    key = shorten(large.key, KEY_COLUMNS)
    return format_size(large.live_bytes), format_size(large.old_bytes), key, summary


def _summary(report: UsageReport) -> str:
    text = f"The v3 store holds {format_size(report.size)}"
    if report.quota:
        text += f", {report.size / report.quota:.0%} of its {format_size(report.quota)} quota"
    compaction = f"compacted at {report.compacted}" if report.compacted else "never compacted"
    text += f". Revision {report.revision}, {compaction}."
    if report.root.old_bytes > report.root.live_bytes:
        text += f"\n`vardctl compact` would free {format_size(report.root.old_bytes)} here."
        text += " Undo any mistake first."
    return text


def _deleted_lines(deleted: DeletedKeys) -> Iterator[str]:
    reach = f", and reach back to {format_time(deleted.since)}" if deleted.since else ""
    yield f"Deleted keys take {format_size(deleted.size)}{reach}."
    if not deleted.prefix:
        return
    yield f"Most of that is in {shorten(deleted.prefix, KEY_COLUMNS)}"
    prefixes = filter(None, (deleted.excluded, deleted.prefix))
    value = b",".join(prefixes).decode(errors="surrogateescape")
    if value.isprintable() and b"," not in deleted.prefix:
        yield "If that is a queue whose keys you will never restore, start the members with"
        yield f"  --history-exclude={shell_word(value)}"
