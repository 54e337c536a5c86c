"""`vardctl history purge`, and the command `history` that leads to it."""

import os
import sys
import time
from base64 import b64encode
from collections.abc import Sequence
from typing import Any, Final

import click

from vard_http.backup.tree import printable_path
from vard_http.client import Client, ClientError
from vard_http.client.requests import Call, get_request, json_request
from vard_http.ctl import values
from vard_http.ctl.console import ExitCode, command_error, echo, echo_error
from vard_http.ctl.session import Session, pass_session

_PATH: Final = "/vard/history/purge"
_POLL_SECONDS: Final = 0.25


@click.command(epilog="\b\nExample:\n  vardctl history purge /app/secrets/ --yes")
@click.argument("prefix", required=False)
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option(
    "--wait",
    type=click.FloatRange(min=0),
    default=120,
    metavar="SECONDS",
    help="How long to wait until all members have erased it; 0: not at all. [default: 120]",
)
@pass_session
def purge(session: Session, prefix: str | None, yes: bool, wait: float) -> None:
    """Remove the history of all keys, or of those that begin with PREFIX, from all members.

    This covers both APIs and cannot be undone. Current values stay, and so do v3's revisions that
    are not compacted: compact first. Each member then rewrites its database file, as for a
    defragmentation. With auth on, only root may purge.
    """
    if prefix == "":
        raise command_error(
            ExitCode.BAD_ARGUMENTS, "PREFIX is empty; leave it out to purge all history"
        )
    raw = os.fsencode(prefix or "")
    which = f"the keys that begin with {printable_path(raw)}" if raw else "all keys"
    if not yes:
        _confirm(which)
    request = json_request("POST", _PATH, {"prefix": b64encode(raw).decode()})
    told = session.client.call(Call(request, _read).repeatable())
    echo(f"purged the history of {which}")
    if told["revision"] > max(1, told["compacted"]):
        echo_error(
            f"v3 is at revision {told['revision']} and compacted at {told['compacted']}: the values"
            " in between stay until you compact and purge again"
        )
    if wait:
        _await_erasure(session.client, told["index"], told["members"], time.monotonic() + wait)


def _read(response: Any) -> Any:
    return response.read(dict)


def _confirm(which: str) -> None:
    if not sys.stdin.isatty():
        raise command_error(
            ExitCode.BAD_ARGUMENTS,
            f"add --yes to purge the history of {which};"
            " `vardctl history -- purge` shows the key of that name",
        )
    if not click.confirm(f"Purge the history of {which}, for good?"):
        raise command_error(ExitCode.BAD_ARGUMENTS, "nothing was purged")


def _await_erasure(client: Client, index: int, members: list[Any], deadline: float) -> None:
    """Report each member when it has erased the purge at `index`. Raises Failed."""
    while True:
        waiting = []
        for member in members:
            name = printable_path(member["name"].encode())
            if reason := _not_erased(client, index, member["clientURLs"]):
                waiting.append((member, f"{name}: {printable_path(reason.encode())}"))
            else:
                echo(f"{name}: erased")
        if not waiting:
            return
        if time.monotonic() >= deadline:
            for _, line in waiting:
                echo_error(line)
            raise command_error(
                ExitCode.UNHEALTHY, "these members will erase it as soon as they can"
            )
        members = [member for member, _ in waiting]
        time.sleep(_POLL_SECONDS)


def _not_erased(client: Client, index: int, urls: Sequence[str]) -> str:
    """Why a member is not known to have erased the purge at `index`; empty if it has."""
    reason = "it has no client URL"
    for url in urls:
        try:
            told = client.call(Call(get_request(_PATH), _read, endpoint=url))
        except ClientError as error:
            reason = str(error)
        else:
            return "" if told["erased"] >= index else told["error"] or "still erasing"
    return reason


class _History(click.Command):
    """`history KEY`, unless the first word is `purge` and no option of `history` follows."""

    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,
    ) -> click.Context:
        own = tuple(name for one in self.params for name in one.opts if name.startswith("-"))
        if args[:1] == ["purge"] and not any(one.startswith(own) for one in args):
            return purge.make_context(f"{info_name} purge", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


history = _History(
    "history",
    callback=values.history.callback,
    params=values.history.params,
    help=f"{values.history.help}\n    `vardctl history purge --help` tells how history is removed.",
)
