"""This module implements `vardctl find`, which searches the keys and values of both APIs."""

import re
from collections.abc import Iterator
from typing import Final

import click

from vard_http.backup.tree import path_of, printable_path, text_of, tree_of
from vard_http.client import ClientError, KeyNotFound
from vard_http.client.v3 import V3Missing
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import CommandError, ExitCode, echo_error, echo_json, from_client_error
from vard_http.ctl.formatting import ELLIPSIS, output_width, shorten
from vard_http.ctl.session import Session, pass_session
from vard_http.terminal import Styled, write

KeyValues = Iterator[tuple[bytes, bytes]]

_MIN_VALUE_COLUMNS: Final = 20


@click.command()
@click.argument("text")
@click.option(
    "--under",
    metavar="KEY",
    default="",
    shell_complete=complete_key,
    help="Search only KEY and the keys below it.",
)
@pass_session
def find(session: Session, text: str, under: str) -> int:
    """List the keys whose name or value contains TEXT, ignoring case.

    Both APIs are searched, and each result starts with v2 or v3. It shows the first line of the
    value that contains TEXT, or else the first line; `-o json` shows the whole value. The exit
    status is 4 if nothing matches.
    """
    needle = _fold_case(text)
    sources = (("v2", _list_v2), ("v3", _list_v3))
    matches = 0
    failures = []
    for api, list_keys in sources:
        try:
            for key, value in list_keys(session, under):
                if needle in key.lower() or needle in value.lower():
                    matches += 1
                    _print_match(session, api, key, value, text)
        except (KeyNotFound, V3Missing):
            continue
        except ClientError as error:
            failures.append(from_client_error(error))
            echo_error(f"{api}: {error}")
    if matches:
        return ExitCode.SUCCESS
    if len(failures) == len(sources):
        raise failures[0]  # nothing was searched, so "nothing found" would be misleading
    raise CommandError(ExitCode.SERVER_ERROR, "nothing found")


def _fold_case(text: str) -> bytes:
    return text.encode(errors="surrogateescape").lower()


def _list_v2(session: Session, under: str) -> KeyValues:
    tree = tree_of(session.client.get(text_of(path_of(under)), recursive=True).node)
    return ((path, entry.value) for path, entry in sorted(tree.items()) if entry.value is not None)


def _list_v3(session: Session, under: str) -> KeyValues:
    return ((key_value.key, key_value.value) for key_value in session.v3.range(under))


def _print_match(session: Session, api: str, key: bytes, value: bytes, text: str) -> None:
    if session.wants_json():
        echo_json({"api": api, "key": text_of(key), "value": text_of(value)}, ensure_ascii=False)
        return
    needle = _fold_case(text)
    lines = value.splitlines() or [b""]
    line = next((line for line in lines if needle in line.lower()), lines[0])
    label = f"{api}  {printable_path(key)} = "
    width = output_width()
    # Skip the start of a long line, so that the match is visible.
    skipped = max(line.lower().find(needle) - width // 4, 0)
    value_columns = max(width - len(label) - len(ELLIPSIS), _MIN_VALUE_COLUMNS)
    excerpt = shorten(line[skipped:].strip(), value_columns)
    output = label + (ELLIPSIS if skipped else "") + excerpt
    # With a group in the pattern, the matches are the pieces at odd positions.
    pieces = re.split(f"({re.escape(text)})", output, flags=re.IGNORECASE)
    write(*(Styled(piece, bold=position % 2 == 1) for position, piece in enumerate(pieces)))
