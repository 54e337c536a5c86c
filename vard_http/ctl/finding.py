"""`vardctl find`: keys of both APIs by what their names or values have."""

import json
import re
import shutil
import sys
from collections.abc import Iterator

import click

from vard_http.backup.tree import path_of, printable_path, text_of, tree_of
from vard_http.client import ClientError, KeyNotFound
from vard_http.client.v3 import V3Missing
from vard_http.ctl.console import CommandError, ExitCode, echo, echo_error, from_client_error
from vard_http.ctl.drawing import PIPE_WIDTH, shorten
from vard_http.ctl.options import native_command
from vard_http.ctl.session import Session
from vard_http.terminal import Styled, write

Keys = Iterator[tuple[bytes, bytes]]
"""Names with their values."""


@native_command
@click.argument("text")
def find(session: Session, text: str, under: str) -> int:
    """List the keys that have TEXT in their name or value, in capitals or not.

    Both APIs are searched, and told before each key. Of a value the first line that has TEXT is
    shown, or else the first; with `-o json` all of it. The status is 4 if there is none.
    """
    sought = text.encode(errors="surrogateescape").lower()
    found = 0
    failures = []
    for api, search in (("v2", _v2), ("v3", _v3)):
        try:
            for key, value in search(session, under):
                if sought in key.lower() or sought in value.lower():
                    found += 1
                    _show(session, api, key, value, text)
        except (KeyNotFound, V3Missing):
            continue
        except ClientError as error:
            failures.append(from_client_error(error))
            echo_error(f"{api}: {error}")
    if not found:
        raise (
            failures[0]
            if len(failures) == 2
            else CommandError(ExitCode.SERVER_ERROR, "nothing found")
        )
    return ExitCode.SUCCESS


def _v2(session: Session, under: str) -> Keys:
    tree = tree_of(session.client.get(text_of(path_of(under)), recursive=True).node)
    return ((path, entry.value) for path, entry in sorted(tree.items()) if entry.value is not None)


def _v3(session: Session, under: str) -> Keys:
    return ((each.key, each.value) for each in session.v3.range(under))


def _show(session: Session, api: str, key: bytes, value: bytes, text: str) -> None:
    if session.options.output == "json":
        record = {"api": api, "key": text_of(key), "value": text_of(value)}
        echo(json.dumps(record, ensure_ascii=False))
        return
    sought = text.encode(errors="surrogateescape").lower()
    lines = value.splitlines() or [b""]
    line = next((each for each in lines if sought in each.lower()), lines[0])
    name = f"{api}  {printable_path(key)} = "
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else PIPE_WIDTH
    behind = max(line.lower().find(sought) - width // 4, 0)  # so that what was sought is seen
    part = shorten(line[behind:].strip(), max(width - len(name) - 3, 20))
    shown = name + "..." * bool(behind) + part
    # With a group in the pattern, the matches are the pieces at odd positions.
    pieces = re.split(f"({re.escape(text)})", shown, flags=re.I)
    write(*(Styled(piece, bold=place % 2 == 1) for place, piece in enumerate(pieces)))
