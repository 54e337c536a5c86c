"""`vardctl history purge`, which deletes key history on all members."""

import os
import sys
import time
from base64 import b64encode
from collections.abc import Sequence
from typing import Any, Final

import click

from vard_http._command_line.json_output import write_json
from vard_http._command_line.seconds import Seconds
from vard_http._util.escapes import one_line
from vard_http._util.formatting import printable_path
from vard_http._vardctl.api import reject_api_flag
from vard_http._vardctl.apis.membership import locate_members
from vard_http._vardctl.options import optional_argument
from vard_http._vardctl.output.console import ExitCode, ask, command_error, echo, echo_error
from vard_http._vardctl.session import V2, V3, Session, pass_session
from vard_http.client import Client, ClientError, Member, Response
from vard_http.client.requests import Call, get_request, json_request

_PURGE_PATH: Final = "/vard/history/purge"
_POLL_INTERVAL_SECONDS: Final = 0.25

_EMPTY_STORE_REVISION: Final = 1
"""A v3 store has this revision before its first write."""


@click.command(epilog="\b\nExample:\n  vardctl history purge /app/secrets/ --yes")
@optional_argument("prefix")
@click.option("--yes", is_flag=True, help="Do not prompt for confirmation.")
@click.option(
    "--wait",
    type=Seconds(click.FloatRange(min=0)),
    default=120,
    metavar="SECONDS",
    help="How long to wait for all members to erase the data; 0 does not wait. [default: 120]",
)
@pass_session
def purge(session: Session, prefix: str, yes: bool, wait: float) -> None:
    """Delete the history of all keys, or of the keys that start with PREFIX, on all members.

    This covers both APIs and cannot be undone. Current values remain, and so do v3 revisions that
    have not been compacted, so compact first. Each member then copies its database file, and does
    not serve meanwhile. With auth enabled, only root may purge.
    """
    reject_api_flag("a purge covers both APIs", V2, V3)
    raw_prefix = os.fsencode(prefix)
    scope = f"the keys that begin with {printable_path(raw_prefix)}" if raw_prefix else "all keys"
    if not yes:
        _confirm(scope)
    request = json_request("POST", _PURGE_PATH, {"prefix": b64encode(raw_prefix).decode()})
    result = session.client.call(Call(request, _read_json).repeatable())
    echo(f"purged the history of {scope}")
    write_json({"revision": result["revision"], "compacted": result["compacted"]})
    if result["revision"] > max(_EMPTY_STORE_REVISION, result["compacted"]):
        echo_error(
            f"v3 is at revision {result['revision']} and compacted at {result['compacted']}: the"
            " values in between stay until you compact and purge again"
        )
    if wait:
        deadline = time.monotonic() + wait
        started = [member for member in locate_members(session) if member.name]
        _wait_for_erasure(session.client, result["index"], started, deadline)


def _read_json(response: Response) -> Any:
    return response.read(dict)


def _confirm(scope: str) -> None:
    if not sys.stdin.isatty():
        raise command_error(
            ExitCode.BAD_ARGUMENTS,
            f"add --yes to purge the history of {scope};"
            " `vardctl history -- purge` shows the key of that name",
        )
    if not ask(f"Permanently purge the history of {scope}?"):
        raise command_error(ExitCode.BAD_ARGUMENTS, "nothing was purged")


def _wait_for_erasure(client: Client, index: int, members: list[Member], deadline: float) -> None:
    """Polls the members and reports each one that has erased the data of the purge at `index`.

    Raises CommandError if some have not done so by `deadline`.
    """
    while True:
        pending = []
        for member in members:
            name = printable_path(member.name.encode())
            if reason := _pending_reason(client, index, member.client_urls):
                pending.append((member, f"{one_line(name)}: {printable_path(reason.encode())}"))
            else:
                echo(f"{one_line(name)}: erased")
        if not pending:
            return
        if time.monotonic() >= deadline:
            for _, line in pending:
                echo_error(line)
            reason = "these members will erase it as soon as they can"
            raise command_error(ExitCode.UNHEALTHY, reason)
        members = [member for member, _ in pending]
        time.sleep(_POLL_INTERVAL_SECONDS)


def _pending_reason(client: Client, index: int, urls: Sequence[str]) -> str:
    """Returns why a member has not confirmed the purge at `index`, or "" if it has."""
    reason = "it has no client URL"
    for url in urls:
        try:
            progress = client.call(Call(get_request(_PURGE_PATH), _read_json, endpoint=url))
        except ClientError as error:
            reason = str(error)
            continue
        if progress["erased"] >= index:
            return ""
        return str(progress["error"] or "still erasing")
    return reason
