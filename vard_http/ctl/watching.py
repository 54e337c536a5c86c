"""`watch` and `exec-watch`."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Final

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
from vard_http.ctl.drawing import shorten
from vard_http.ctl.keys import EmptyResponse, KeyEvent, print_event, send_key_request
from vard_http.ctl.options import first_key, go_command
from vard_http.ctl.session import Session
from vard_http.gocompat.govalues import quote

_LONGEST: Final = 2_000_000.0
"""Seconds that an event is waited for; poll(2) takes no more than some 24 days."""


def _events(session: Session, key: str, after_index: int, recursive: bool) -> Iterator[KeyEvent]:
    """One after the other; from now on if `after_index` is 0."""
    index = max(after_index, 0)
    while True:
        next_index = index + 1 if index else None
        query = {"wait": True, "waitIndex": next_index, "recursive": recursive or None}
        request = Request("GET", with_query(key_path(key), query), repeatable=True, hold=_LONGEST)
        try:
            event = send_key_request(session, Call(request, read_result))
        except EmptyResponse:
            continue
        yield event
        index = event.node["modifiedIndex"]


@go_command("watch KEY", first_key, "key")
def watch(session: Session, forever: bool, after_index: int, recursive: bool, key: str) -> None:
    """Wait for a change of a key, and show it.

    On a terminal with its time, and with what was there before; elsewhere, and with another
    `--output` than simple, as etcdctl does.
    """
    for_people = sys.stdout.isatty() and session.options.output == "simple"
    begun = -1
    with interruptible():
        for event in _events(session, key, after_index, recursive):
            begun = event.index if begun < 0 else begun
            if for_people:
                echo(_line(event, begun))
            if event.node.get("dir"):
                continue
            if not for_people:
                if recursive:
                    echo(f"[{event.action}] {event.node['key']}")
                print_event(session, event)
            if not forever:
                return


def _line(event: KeyEvent, begun: int) -> str:
    """A change on one line. The time of those up to index `begun`, of the history, is not known."""
    node, before = event.node, event.prev_node or {}
    moment = time.strftime("%H:%M:%S") if node["modifiedIndex"] > begun else "earlier "
    width = shutil.get_terminal_size().columns // 3
    value, old = (
        None if each.get("value") is None else shorten(each["value"].encode(), width)
        for each in (node, before)
    )
    line = f"{moment}  {event.action:<6}  {node['key']}" + "/" * bool(node.get("dir"))
    return line + (f" = {value}" if value is not None else "") + (f"  (was {old})" if old else "")


@go_command("exec-watch KEY -- COMMAND [ARGUMENT]...")
def exec_watch(
    session: Session, after_index: int, recursive: bool, arguments: Sequence[str]
) -> None:
    """Run a command for every change of a key.

    The command has the change in ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and
    ETCD_WATCH_MODIFIED_INDEX. Commands do not wait for one another. As with etcdctl, the key may
    also be the last argument, without `--`.
    """
    if len(arguments) < 2:
        raise command_error(ExitCode.BAD_ARGUMENTS, "key and command to exec required")
    if "--" in arguments[1:]:
        key, command = arguments[:1], arguments[2:]
    else:
        key, command = arguments[-1:], arguments[:-1]
    started: list[subprocess.Popen[bytes]] = []
    with interruptible():
        for event in _events(session, first_key(key), after_index, recursive):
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
            started = [process for process in started if process.poll() is None]
            started.append(_start(command, environment))


def _start(command: Sequence[str], environment: dict[str, str]) -> subprocess.Popen[bytes]:
    program = command[0]
    try:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment)
    except OSError as error:
        reason = f"fork/exec {program}: {(error.strerror or str(error)).lower()}"
        if isinstance(error, FileNotFoundError) and "/" not in program:
            reason = f"exec: {quote(program)}: executable file not found in $PATH"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason) from error
