"""This module implements etcdctl's `watch` and `exec-watch` commands for v2 keys."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Final

import click

from vard_http.client.model import read_result
from vard_http.client.requests import Call, Request, key_path, with_query
from vard_http.ctl.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    interruptible,
)
from vard_http.ctl.formatting import shorten
from vard_http.ctl.goflags import GO_INT, GoCommand
from vard_http.ctl.keys import EmptyResponse, KeyEvent, print_event, send_key_request
from vard_http.ctl.options import first_key, positional
from vard_http.ctl.session import Session, pass_session
from vard_http.gocompat.govalues import quote

_MAX_WAIT_SECONDS: Final = 2_000_000.0
"""Stands in for no timeout, because poll(2) accepts at most about 24 days."""

_after_index_option = click.option(
    "--after-index",
    type=GO_INT,
    metavar="INDEX",
    default=0,
    help="Start with the first change after this index.",
)
_recursive_option = click.option(
    "--recursive", "-r", is_flag=True, help="Also watch all keys below KEY."
)


def _watch_events(
    session: Session, key: str, after_index: int, recursive: bool
) -> Iterator[KeyEvent]:
    """Yields the events after `after_index` by long polling. An index of 0 means from now on."""
    index = max(after_index, 0)
    while True:
        next_index = index + 1 if index else None
        query = {"wait": True, "waitIndex": next_index, "recursive": recursive or None}
        target = with_query(key_path(key), query)
        request = Request("GET", target, repeatable=True, hold=_MAX_WAIT_SECONDS)
        try:
            event = send_key_request(session, Call(request, read_result))
        except EmptyResponse:
            continue
        yield event
        index = event.node["modifiedIndex"]


@click.command(cls=GoCommand)
@click.option("--forever", "-f", is_flag=True, help="Keep watching until Ctrl-C.")
@_after_index_option
@_recursive_option
@positional("KEY", first_key, "key")
@pass_session
def watch(session: Session, forever: bool, after_index: int, recursive: bool, key: str) -> None:
    """Wait for a key to change, and show the change.

    On a terminal, each line also has the time and the previous value. In a pipe, or with an
    `--output` other than simple, the output is the same as etcdctl's.
    """
    interactive = sys.stdout.isatty() and session.options.output == "simple"
    start_index = None
    with interruptible():
        for event in _watch_events(session, key, after_index, recursive):
            if start_index is None:
                start_index = event.index
            if interactive:
                echo(_format_change(event, start_index))
            if event.node.get("dir"):
                continue  # etcdctl neither prints a change of a directory nor exits after one
            if not interactive:
                if recursive:
                    echo(f"[{event.action}] {event.node['key']}")
                print_event(session, event)
            if not forever:
                return


def _format_change(event: KeyEvent, start_index: int) -> str:
    """Returns a change as one line. Changes up to `start_index` are replayed and have no time."""
    node = event.node
    when = time.strftime("%H:%M:%S") if node["modifiedIndex"] > start_index else "earlier "
    value_width = shutil.get_terminal_size().columns // 3
    line = f"{when}  {event.action:<6}  {node['key']}"
    if node.get("dir"):
        line += "/"
    if node.get("value") is not None:
        line += f" = {shorten(node['value'].encode(), value_width)}"
    previous_value = (event.prev_node or {}).get("value")
    if previous_value:
        line += f"  (was {shorten(previous_value.encode(), value_width)})"
    return line


@click.command("exec-watch", cls=GoCommand)
@_after_index_option
@_recursive_option
@positional("KEY -- COMMAND [ARGUMENT]...")
@pass_session
def exec_watch(
    session: Session, after_index: int, recursive: bool, arguments: Sequence[str]
) -> None:
    """Run a command for every change of a key.

    The command receives the change in ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and
    ETCD_WATCH_MODIFIED_INDEX. Commands run concurrently. As with etcdctl, the key may also be the
    last argument, without `--`.
    """
    if len(arguments) < 2:
        raise command_error(ExitCode.BAD_ARGUMENTS, "key and command to exec required")
    if "--" in arguments[1:]:
        key = first_key(arguments)
        command = arguments[2:]
    else:
        key = first_key(arguments[-1:])
        command = arguments[:-1]
    running: list[subprocess.Popen[bytes]] = []
    with interruptible():
        for event in _watch_events(session, key, after_index, recursive):
            node = event.node
            if node.get("dir"):
                echo_error(f"Ignored dir {node.get('key', '')} change")
                continue
            environment = {
                **os.environ,
                "ETCD_WATCH_ACTION": event.action,
                "ETCD_WATCH_MODIFIED_INDEX": str(node.get("modifiedIndex", 0)),
                "ETCD_WATCH_KEY": node.get("key", ""),
                "ETCD_WATCH_VALUE": node.get("value") or "",
            }
            # Polling reaps the commands that have exited, so that no zombies accumulate.
            running = [process for process in running if process.poll() is None]
            running.append(_start_command(command, environment))


def _start_command(command: Sequence[str], environment: dict[str, str]) -> subprocess.Popen[bytes]:
    """Starts the command. Raises CommandError with the message of Go's os/exec."""
    program = command[0]
    try:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment)
    except OSError as error:
        reason = f"fork/exec {program}: {(error.strerror or str(error)).lower()}"
        if isinstance(error, FileNotFoundError) and "/" not in program:
            reason = f"exec: {quote(program)}: executable file not found in $PATH"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason) from error
