"""`vardctl tree`, which draws a subtree like the `tree` command."""

import math
import posixpath
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import click

from vard_http._util.formatting import pluralize, printable_path
from vard_http._util.terminal import Styled, write
from vard_http._vardctl.apis.backends import pass_keyspace
from vard_http._vardctl.apis.keyspace import Keyspace
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.options import optional_argument, quorum_option
from vard_http._vardctl.output.formatting import output_width
from vard_http._vardctl.output.objects import preview
from vard_http.client._tree import Tree, TreeEntry

_MIN_VALUE_COLUMNS: Final = 10


@click.command()
@optional_argument("key", shell_complete=complete_key)
@click.option("--depth", "-L", type=click.IntRange(min=0), metavar="N", help="Draw only N levels.")
@click.option("--values/--no-values", default=True, help="Show shortened values, or omit them.")
@quorum_option
@pass_keyspace
def tree(keyspace: Keyspace, key: str, depth: int | None, values: bool, quorum: bool) -> None:
    """Draw KEY and everything below it, with values and TTLs.

    v2 does not list hidden nodes, whose names start with `_`, so one is shown only if KEY names it.
    In v3, the slashes in keys are shown as directories.
    """
    root, nodes, parents = keyspace.outline(key, values=values, quorum=quorum)
    width = output_width() if values else None
    for line in draw(nodes, root, depth, parents):
        write(*_style_line(line, width))
    key_count = sum(not entry.is_directory for entry in nodes.values())
    directory_count = sum(entry.is_directory for path, entry in nodes.items() if path != root)
    directories = pluralize(directory_count, "directory", "directories")
    keys = pluralize(key_count, "key", "keys")
    write("\n", Styled(f"{directories}, {keys}", dim=True))
    if not key_count:
        keyspace.explain_empty_result(key)


class TreeLine(NamedTuple):
    """Describes one line of the drawing.

    `branches` are the box-drawing characters before the name. `omitted` counts the descendants that
    the depth limit hides.
    """

    branches: str
    name: str
    entry: TreeEntry
    omitted: int


def draw(
    tree: Tree, root: bytes, depth: int | None = None, parents: Mapping[bytes, bytes] | None = None
) -> Iterator[TreeLine]:
    """Yields lines for `root` and its descendants, sorted by name, down to `depth` levels.

    `parents` has the parent of each descendant. Without it, the paths are those of v2.
    """
    if parents is None:
        parents = {path: posixpath.dirname(path) for path in tree.keys() - {root}}
    children: dict[bytes, list[bytes]] = defaultdict(list)
    for path in sorted(parents):
        children[parents[path]].append(path)

    def name_of(path: bytes) -> str:
        if path == root:
            return printable_path(root)
        parent = parents[path]
        name = path[len(parent) :]
        if parent and not parent.endswith(b"/"):
            name = name[1:] or name  # v3 can have both the keys /app and /app/
        return printable_path(name)

    def count_descendants(path: bytes) -> int:
        return sum(1 + count_descendants(child) for child in children[path])

    def visit(path: bytes, branches: str, indent: str, levels: float) -> Iterator[TreeLine]:
        name = name_of(path)
        entry = tree.get(path, TreeEntry(None))  # a Tree has no entry for "/"
        if not levels:
            yield TreeLine(branches, name, entry, omitted=count_descendants(path))
            return
        yield TreeLine(branches, name, entry, omitted=0)
        for child in children[path][:-1]:
            yield from visit(child, indent + "├── ", indent + "│   ", levels - 1)
        for child in children[path][-1:]:
            yield from visit(child, indent + "└── ", indent + "    ", levels - 1)

    return visit(root, "", "", math.inf if depth is None else depth)


def _style_line(line: TreeLine, width: int | None) -> Iterator[Styled]:
    """Yields the styled pieces of a line. The value fills `width`, or is omitted for None."""
    entry = line.entry
    name = line.name
    if not name:
        name = "(all keys)"  # the root of v3 has no name
    elif entry.is_directory and not name.endswith("/"):
        name += "/"
    notes = ""
    if line.omitted:
        notes += f"  ({line.omitted} below)"
    if entry.ttl is not None:
        notes += f"  (ttl {entry.ttl}s)"
    yield Styled(line.branches, dim=True)
    yield Styled(name, "blue" if entry.is_directory else None, bold=True)
    if width is not None and entry.value is not None:
        free_columns = width - len(f"{line.branches}{name} = {notes}")
        yield Styled(f" = {preview(entry.value, max(free_columns, _MIN_VALUE_COLUMNS))}")
    yield Styled(notes, "yellow")
