"""`vardctl tree` and `find`: a subtree drawn with its branches, and keys by what they have."""

import json
import posixpath
import re
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

import click

from vard_http.client import ClientError, KeyNotFound
from vard_http.client.v3 import V3Missing
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import Exit, Failed, complain, failure_of, say
from vard_http.ctl.options import own_command
from vard_http.ctl.session import Session
from vard_http.transfer.tree import Tree, TreeEntry, counted, path_of, readable, text_of, tree_of

_PIPE_WIDTH = 100
_LEAST_VALUE = 10

Keys = Iterator[tuple[bytes, bytes]]
"""Names with their values."""


@own_command
@click.argument("key", default="/", shell_complete=complete_key)
def tree(session: Session, key: str, depth: int | None, values: bool, quorum: bool) -> None:
    """Draw KEY and all below it, with values and TTLs.

    Hidden nodes, whose names begin with `_`, are shown only if KEY names one: servers do not list
    them.
    """
    top = path_of(key)
    nodes = tree_of(session.client.get(text_of(top), recursive=True, quorum=quorum).node)
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else _PIPE_WIDTH
    for line in draw(nodes, top, depth):
        click.echo(_styled(line, width if values else None))
    keys = sum(not entry.is_directory for entry in nodes.values())
    directories = sum(entry.is_directory for path, entry in nodes.items() if path != top)
    shown = f"{counted(directories, 'directory', 'directories')}, {counted(keys, 'key', 'keys')}"
    click.echo("\n" + click.style(shown, dim=True))


class Drawn(NamedTuple):
    """A node: the branches that lead to it, its name, and what is to be said of it.

    `below` is the number of nodes in a directory that are not drawn.
    """

    branches: str
    name: str
    entry: TreeEntry
    below: int


def draw(tree: Tree, top: bytes, depth: int | None = None) -> Iterator[Drawn]:
    """The node at `top` and then all below it, sorted by name, at most `depth` levels of them."""
    children: dict[bytes, list[bytes]] = defaultdict(list)
    for path in sorted(tree.keys() - {top}):
        children[posixpath.dirname(path)].append(path)

    def count(path: bytes) -> int:
        return sum(1 + count(child) for child in children[path])

    def drawn(path: bytes, branches: str, indent: str, levels: float) -> Iterator[Drawn]:
        name = readable(path if path == top else posixpath.basename(path))
        yield Drawn(branches, name, tree.get(path, TreeEntry(None)), 0 if levels else count(path))
        below = children[path] if levels else []
        for child in below[:-1]:
            yield from drawn(child, indent + "├── ", indent + "│   ", levels - 1)
        for child in below[-1:]:
            yield from drawn(child, indent + "└── ", indent + "    ", levels - 1)

    return drawn(top, "", "", float("inf") if depth is None else depth)


def _styled(line: Drawn, width: int | None) -> str:
    """With its value if there is a width; colours are left out where they cannot be seen."""
    entry = line.entry
    name = line.name + "/" * (entry.is_directory and not line.name.endswith("/"))
    notes = f"  ({line.below} below)" if line.below else ""
    notes += f"  (ttl {entry.ttl}s)" if entry.ttl is not None else ""
    text = click.style(line.branches, dim=True)
    text += click.style(name, bold=True, fg="blue" if entry.is_directory else None)
    if width is not None and entry.value is not None:
        left = width - len(f"{line.branches}{name} = {notes}")
        text += f" = {shortened(entry.value, max(left, _LEAST_VALUE))}"
    return text + click.style(notes, fg="yellow")


def shortened(value: bytes, width: int) -> str:
    """A value on one line of at most `width` characters; what is cut ends in an ellipsis."""
    text = readable(value[: 4 * width + 4])
    if len(value) <= 4 * width + 4 and len(text) <= width:
        return text
    return text[: max(width - 3, 0)] + "..."


@own_command
@click.argument("text")
def find(session: Session, text: str, under: str) -> int:
    """List the keys that have TEXT in their name or value, in capitals or not.

    Both APIs are searched, and told before each key. Of a value the first line that has TEXT is
    shown, or else the first; with `-o json` all of it. The status is 4 if there is none.
    """
    sought = text.encode(errors="surrogateescape").lower()
    found = 0
    failures = []
    for api, search in (("v2", _keys_of_v2), ("v3", _keys_of_v3)):
        try:
            for key, value in search(session, under):
                if sought in key.lower() or sought in value.lower():
                    found += 1
                    _show_found(session, api, key, value, text)
        except (KeyNotFound, V3Missing):
            continue
        except ClientError as error:
            failures.append(failure_of(error))
            complain(f"{api}: {error}")
    if not found:
        raise failures[0] if len(failures) == 2 else Failed(Exit.SERVER_ERROR, "nothing found")
    return Exit.SUCCESS


def _keys_of_v2(session: Session, under: str) -> Keys:
    tree = tree_of(session.client.get(text_of(path_of(under)), recursive=True).node)
    return ((path, entry.value) for path, entry in sorted(tree.items()) if entry.value is not None)


def _keys_of_v3(session: Session, under: str) -> Keys:
    return ((each.key, each.value) for each in session.v3.range(under))


def _show_found(session: Session, api: str, key: bytes, value: bytes, text: str) -> None:
    if session.options.output == "json":
        record = {"api": api, "key": text_of(key), "value": text_of(value)}
        say(json.dumps(record, ensure_ascii=False))
        return
    sought = text.encode(errors="surrogateescape").lower()
    lines = value.splitlines() or [b""]
    line = next((each for each in lines if sought in each.lower()), lines[0])
    name = f"{api}  {readable(key)} = "
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else _PIPE_WIDTH
    behind = max(line.lower().find(sought) - width // 4, 0)  # so that what was sought is seen
    part = shortened(line[behind:].strip(), max(width - len(name) - 3, 20))
    shown = name + "..." * bool(behind) + part
    click.echo(re.sub(re.escape(text), click.style(r"\g<0>", bold=True), shown, flags=re.I))
