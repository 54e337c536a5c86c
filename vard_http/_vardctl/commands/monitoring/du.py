"""`vardctl du`, which shows what fills the v3 store."""

import sys
from collections.abc import Iterator
from typing import Final

import click

from vard_http._monitoring.reports.messages import (
    MAX_DEPTH,
    MAX_LARGEST_KEYS,
    MAX_ROWS,
    DeletedKeys,
    LargeKey,
    UsageNode,
    UsageQuery,
    UsageReport,
)
from vard_http._util.formatting import UNKNOWN, format_size
from vard_http._util.shell import shell_word
from vard_http._vardctl.api import v3_only
from vard_http._vardctl.apis.reports import KEY_COLUMNS, fetch_report, format_name, to_json
from vard_http._vardctl.options import output_option
from vard_http._vardctl.output.console import echo, echo_error, echo_json
from vard_http._vardctl.output.formatting import (
    format_filled_columns,
    format_table,
    format_time,
    shorten,
)
from vard_http._vardctl.session import Session, pass_session
from vard_http.client.requests import raw

_TREE_HEADER: Final = ("KEYS", "LIVE", "OLD", "HISTORY", "PREFIX")
_LARGEST_HEADER: Final = ("LIVE", "OLD", "LARGEST KEYS", "OBJECT")


@click.command()
@click.argument("prefix", default="")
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
@v3_only
@pass_session
def du(
    session: Session, prefix: str, depth: int, limit: int, largest: int, output: str | None
) -> None:
    """Show what fills the v3 store, by key prefix, and its largest keys.

    LIVE is the size of the current keys and values. OLD is that of old revisions, which `compact`
    frees. Both count toward the quota. HISTORY has been compacted, and is kept as key history.

    It also shows how far back the values of deleted keys reach, and which prefix has most of them.
    """
    root = raw(prefix)
    # The server's first level only completes such a prefix: "" to "/", or "/app" to "/app/".
    levels = depth + 1 if depth and not root.endswith(b"/") else depth
    report = fetch_report(session, "usage", UsageQuery(root, levels, limit, largest), UsageReport)
    report.root = _top_of(report.root, depth)
    if session.wants_json(output):
        echo_json(to_json(report), indent=2)
    else:
        echo(format_table(_TREE_HEADER, list(_tree_rows(report.root))))
        if report.largest:
            rows = [_largest_cells(large) for large in report.largest]
            echo(f"\n{format_filled_columns(_LARGEST_HEADER, rows)}")
        echo(f"\n{_summary(report)}")
        if report.history_since and sys.stdout.isatty():
            echo(f"The key history reaches back to {format_time(report.history_since)}.")
        if report.deleted is not None:
            echo("\n".join(_deleted_lines(report.deleted)))
    if report.partial:
        echo_error("only the keys that you may read are counted")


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
    # The flag replaces its default, so the advice repeats what is excluded now, such as Secrets.
    prefixes = filter(None, (deleted.excluded, deleted.prefix))
    value = b",".join(prefixes).decode(errors="surrogateescape")
    if value.isprintable() and b"," not in deleted.prefix:
        yield "If that is a queue whose keys you will never restore, start the members with"
        yield f"  --history-exclude={shell_word(value)}"
