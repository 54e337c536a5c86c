"""`vardctl find`, which searches the keys and values of both APIs."""

import re
from typing import Final

import click

from vard_http._util.formatting import printable_path
from vard_http._util.terminal import Styled, write
from vard_http._vardctl.api import api_flags
from vard_http._vardctl.apis.backends import keyspaces_of
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.options import quorum_option
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    echo_error,
    echo_json,
    explain,
    is_v2_disabled,
)
from vard_http._vardctl.output.formatting import ELLIPSIS, encode_field, output_width, shorten
from vard_http._vardctl.output.objects import binary_object_label
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import ClientError, KeyNotFound
from vard_http.client.requests import raw
from vard_http.client.v3 import V3Missing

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
@quorum_option
@api_flags
@pass_session
def find(session: Session, text: str, under: str, quorum: bool) -> int:
    """List the keys whose name or value contains TEXT, ignoring case.

    Both APIs are searched unless one is chosen, and each result starts with v2 or v3. It shows the
    first line of the value that contains TEXT, or else the first line; --json shows the whole
    value. The exit status is 4 if nothing matches.
    """
    needle = _fold_case(text)
    keyspaces = keyspaces_of(session)
    matches = 0
    failures = []
    for keyspace in keyspaces:
        try:
            for key, value in keyspace.scan(under, text, quorum=quorum):
                if needle in key.lower() or needle in value.lower():
                    matches += 1
                    _print_match(session, keyspace.name, key, value, text)
        except KeyNotFound, V3Missing:
            continue
        except ClientError as error:
            failures.append(error)
            if not is_v2_disabled(error):
                echo_error(f"{keyspace.name}: {explain(error)}")
    if matches:
        return ExitCode.SUCCESS
    if len(failures) == len(keyspaces):
        raise failures[0]  # nothing was searched, so "nothing found" would be misleading
    hint = keyspaces[0].miss_hint(under) if len(keyspaces) == 1 else ""
    raise CommandError(ExitCode.SERVER_ERROR, f"nothing found{hint}")


def _fold_case(text: str) -> bytes:
    return text.encode(errors="surrogateescape").lower()


def _print_match(session: Session, api: str, key: bytes, value: bytes, text: str) -> None:
    if session.wants_json():
        record = {"api": api, **encode_field("key", key), **encode_field("value", value)}
        echo_json(record, ensure_ascii=False)
        return
    needle = _fold_case(text)
    object_label = binary_object_label(value)
    lines = [raw(object_label)] if object_label else value.splitlines() or [b""]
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
