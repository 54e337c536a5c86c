"""The commands `watch` and `exec-watch`."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from collections.abc import Sequence
from itertools import chain
from typing import IO, Final

import click

from vard_http._gocompat.govalues import quote
from vard_http._util import system
from vard_http._util.escapes import one_line
from vard_http._util.terminal import write_lines
from vard_http._vardctl.apis.backends import pass_keyspace
from vard_http._vardctl.apis.events import KeyEvent, print_event, simple_line
from vard_http._vardctl.apis.keyspace import Keyspace, Scope
from vard_http._vardctl.goflags import GO_INT, GoCommand
from vard_http._vardctl.options import first_key, positional, prefix_option, reject_extra, scope_of
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    interruptible,
)
from vard_http._vardctl.output.objects import preview
from vard_http._vardctl.session import Session, pass_session
from vard_http.client.requests import raw

_MAX_VARIABLE_BYTES: Final = 128 << 10
"""Linux starts no program with a longer variable, including its name."""


def _check_index(_ctx: click.Context, _parameter: click.Parameter, index: int) -> int:
    if index < 0:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"--after-index {index} is negative")
    return index


_after_index_option = click.option(
    "--after-index",
    type=GO_INT,
    metavar="INDEX",
    default=0,
    callback=_check_index,
    help="Start with the first change after this index or revision. 0 means from now on.",
)
_recursive_option = click.option(
    "--recursive", "-r", is_flag=True, help="Also watch all keys below KEY."
)


@click.command(cls=GoCommand)
@click.option("--forever", "-f", is_flag=True, help="Keep watching until Ctrl-C.")
@_after_index_option
@_recursive_option
@prefix_option
@positional("KEY")
@pass_keyspace
@pass_session
def watch(
    session: Session,
    keyspace: Keyspace,
    forever: bool,
    after_index: int,
    recursive: bool,
    prefix: bool,
    arguments: Sequence[str],
) -> None:
    """Wait for a key to change, and show the change.

    On a terminal, each line also has the time and the previous value. In a pipe, or with an
    `--output` other than simple, the output is the same as etcdctl's.
    """
    key = first_key(arguments)
    scope = scope_of(recursive=recursive, prefix=prefix)
    interactive = sys.stdout.isatty() and session.options.output == "simple"
    batches = keyspace.watch(key, scope, after_index, forever=forever)
    if not forever:
        batches = ([event] for event in chain.from_iterable(batches))
    start_index = None
    with interruptible():
        for events in batches:
            # etcdctl neither prints a change of a directory nor exits after one.
            changes = [event for event in events if not event.node.get("dir")]
            if interactive:
                for event in events:
                    start_index = event.index if start_index is None else start_index
                    echo(_format_change(event, start_index))
            else:
                _print_changes(session, changes, with_keys=scope is not Scope.KEY)
            if changes and not forever:
                return


def _print_changes(session: Session, events: Sequence[KeyEvent], *, with_keys: bool) -> None:
    """Prints events as etcdctl does. The simple format is flushed only after the last one."""
    lines = []
    for event in events:
        if with_keys and not session.options.json:
            lines.append(f"[{event.action}] {one_line(event.node['key'])}")
        if session.options.output == "simple":
            lines.append(simple_line(event))
        else:
            write_lines(lines)
            lines.clear()
            print_event(session, event)
    if lines:
        echo("\n".join(lines))


def _format_change(event: KeyEvent, start_index: int) -> str:
    """Returns a change as one line. Changes up to `start_index` are replayed and have no time."""
    node = event.node
    when = time.strftime("%H:%M:%S") if node["modifiedIndex"] > start_index else "earlier "
    value_width = shutil.get_terminal_size().columns // 3
    line = f"{when}  {event.action:<6}  {one_line(node['key'])}"
    if node.get("dir"):
        line += "/"
    if node.get("value") is not None:
        line += f" = {preview(raw(node['value']), value_width)}"
    previous_value = (event.prev_node or {}).get("value")
    if previous_value:
        line += f"  (was {preview(raw(previous_value), value_width)})"
    return line


@click.command("exec-watch", cls=GoCommand)
@_after_index_option
@_recursive_option
@prefix_option
@positional("KEY -- COMMAND [ARGUMENT]...")
@pass_keyspace
def exec_watch(
    keyspace: Keyspace, after_index: int, recursive: bool, prefix: bool, arguments: Sequence[str]
) -> None:
    """Run a command for every change of a key.

    The command receives the change in ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and
    ETCD_WATCH_MODIFIED_INDEX. Commands run concurrently. As with etcdctl, the key may also be the
    last argument, without `--`.

    The value is also the command's standard input. ETCD_WATCH_VALUE is unset if the value has a
    zero byte or about 128 KiB. For such a key, there is ETCD_WATCH_KEY_BASE64.
    """
    if len(arguments) < 2 or arguments[1:] == ("--",):
        raise command_error(ExitCode.BAD_ARGUMENTS, "key and command to exec required")
    if "--" in arguments[1:]:
        key = first_key(arguments)
        reject_extra(arguments[: arguments.index("--", 1)], 1)
        command = arguments[2:]
    else:
        key = first_key(arguments[-1:])
        command = arguments[:-1]
    scope = scope_of(recursive=recursive, prefix=prefix)
    running: list[subprocess.Popen[bytes]] = []
    with interruptible():
        for event in chain.from_iterable(keyspace.watch(key, scope, after_index, forever=True)):
            node = event.node
            name = one_line(node.get("key", ""))
            if node.get("dir"):
                echo_error(f"Ignored dir {name} change")
                continue
            # Polling reaps the commands that have exited, so that no zombies accumulate.
            running = [process for process in running if process.poll() is None]
            with _file_with(raw(node.get("value") or "")) as value:
                running.append(_start_command(command, _environment_for(event), value))


def _environment_for(event: KeyEvent) -> dict[str, str]:
    """Returns the command's variables. One that cannot hold its text is unset, not empty."""
    key = event.node.get("key", "")
    variables = {
        "ETCD_WATCH_ACTION": event.action,
        "ETCD_WATCH_MODIFIED_INDEX": str(event.node.get("modifiedIndex", 0)),
        "ETCD_WATCH_KEY": key,
        "ETCD_WATCH_KEY_BASE64": b64encode(raw(key)).decode(),
        "ETCD_WATCH_VALUE": event.node.get("value") or "",
    }
    environment = {**os.environ, **variables}
    for name, text in variables.items():
        if "\0" in text or len(raw(f"{name}={text}")) >= _MAX_VARIABLE_BYTES:
            del environment[name]
    return environment


def _file_with(content: bytes) -> IO[bytes]:
    """Returns a file without a name. Unlike a pipe, it does not wait for the command to read."""
    descriptor = system.open_in_memory()
    file = tempfile.TemporaryFile() if descriptor is None else open(descriptor, "w+b")  # noqa: SIM115
    file.write(content)
    file.seek(0)
    return file


def _start_command(
    command: Sequence[str], environment: dict[str, str], stdin: IO[bytes]
) -> subprocess.Popen[bytes]:
    """Starts the command. Raises CommandError with the message of Go's os/exec."""
    program = command[0]
    try:
        return subprocess.Popen(command, stdin=stdin, env=environment)
    except OSError as error:
        reason = f"fork/exec {program}: {(error.strerror or str(error)).lower()}"
        if isinstance(error, FileNotFoundError) and "/" not in program:
            reason = f"exec: {quote(program)}: executable file not found in $PATH"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason) from error
