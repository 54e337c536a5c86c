"""`vardctl tree`: a subtree drawn with its branches."""

import posixpath
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

import click

from vard_http.backup.tree import (
    Tree,
    TreeEntry,
    path_of,
    pluralize,
    printable_path,
    text_of,
    tree_of,
)
from vard_http.ctl.completion import complete_key
from vard_http.ctl.options import native_command
from vard_http.ctl.session import Session
from vard_http.terminal import Styled, write

PIPE_WIDTH = 100
_MIN_VALUE_WIDTH = 10


@native_command
@click.argument("key", default="/", shell_complete=complete_key)
def tree(session: Session, key: str, depth: int | None, values: bool, quorum: bool) -> None:
    """Draw KEY and all below it, with values and TTLs.

    Hidden nodes, whose names begin with `_`, are shown only if KEY names one: servers do not list
    them.
    """
    top = path_of(key)
    nodes = tree_of(session.client.get(text_of(top), recursive=True, quorum=quorum).node)
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else PIPE_WIDTH
    for line in draw(nodes, top, depth):
        write(*_styled(line, width if values else None))
    keys = sum(not entry.is_directory for entry in nodes.values())
    directories = sum(entry.is_directory for path, entry in nodes.items() if path != top)
    shown = (
        f"{pluralize(directories, 'directory', 'directories')}, {pluralize(keys, 'key', 'keys')}"
    )
    write("\n", Styled(shown, dim=True))


class TreeLine(NamedTuple):
    """A node: the branches that lead to it, its name, and what is to be said of it.

    `below` is the number of nodes in a directory that are not drawn.
    """

    branches: str
    name: str
    entry: TreeEntry
    omitted: int


def draw(tree: Tree, top: bytes, depth: int | None = None) -> Iterator[TreeLine]:
    """The node at `top` and then all below it, sorted by name, at most `depth` levels of them."""
    children: dict[bytes, list[bytes]] = defaultdict(list)
    for path in sorted(tree.keys() - {top}):
        children[posixpath.dirname(path)].append(path)

    def count(path: bytes) -> int:
        return sum(1 + count(child) for child in children[path])

    def drawn(path: bytes, branches: str, indent: str, levels: float) -> Iterator[TreeLine]:
        name = printable_path(path if path == top else posixpath.basename(path))
        yield TreeLine(
            branches, name, tree.get(path, TreeEntry(None)), 0 if levels else count(path)
        )
        below = children[path] if levels else []
        for child in below[:-1]:
            yield from drawn(child, indent + "├── ", indent + "│   ", levels - 1)
        for child in below[-1:]:
            yield from drawn(child, indent + "└── ", indent + "    ", levels - 1)

    return drawn(top, "", "", float("inf") if depth is None else depth)


def _styled(line: TreeLine, width: int | None) -> Iterator[Styled]:
    """With its value if there is a width; colours are left out where they cannot be seen."""
    entry = line.entry
    name = line.name + "/" * (entry.is_directory and not line.name.endswith("/"))
    notes = f"  ({line.omitted} below)" if line.omitted else ""
    notes += f"  (ttl {entry.ttl}s)" if entry.ttl is not None else ""
    yield Styled(line.branches, dim=True)
    yield Styled(name, "blue" if entry.is_directory else None, bold=True)
    if width is not None and entry.value is not None:
        left = width - len(f"{line.branches}{name} = {notes}")
        yield Styled(f" = {shorten(entry.value, max(left, _MIN_VALUE_WIDTH))}")
    yield Styled(notes, "yellow")


def shorten(value: bytes, width: int) -> str:
    """A value on one line of at most `width` characters; what is cut ends in an ellipsis."""
    text = printable_path(value[: 4 * width + 4])
    if len(value) <= 4 * width + 4 and len(text) <= width:
        return text
    return text[: max(width - 3, 0)] + "..."
