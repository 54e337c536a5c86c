"""Handles the output, prompts, errors and exit statuses of vardctl's commands."""

import contextlib
import errno
import getpass
import json
import os
import sys
import warnings
from collections.abc import Iterator
from enum import IntEnum
from functools import cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import click

from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._util.escapes import one_line
from vard_http._util.invisible import describe_invisible
from vard_http._util.terminal import escape_controls, write
from vard_http._util.user_text import NOT_UTF8, password_in
from vard_http._vardctl.output.json_fields import with_uniform_fields
from vard_http.client import ApiError, ClientError, ClusterUnavailable, EtcdError, RaftInternal, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client.errors import QuorumReadFailed

if TYPE_CHECKING:
    from rich.console import Console

_UNKNOWN_PATH_MESSAGE: Final = "404 page not found"

_OS_ERROR_MESSAGES: Final = frozenset(map(os.strerror, errno.errorcode))
"""Holds the message of every errno, such as `Connection refused`."""


class ExitCode(IntEnum):
    """Lists the exit statuses that vardctl shares with etcdctl."""

    SUCCESS = 0
    BAD_ARGUMENTS = 1
    BAD_CONNECTION = 2
    SERVER_ERROR = 4
    UNHEALTHY = 5


class CommandError(Exception):
    """Ends the command with exit status `status`, and prints `message` to standard error."""

    def __init__(self, status: int, message: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


def command_error(status: int, reason: object) -> CommandError:
    """Returns an error in etcdctl's format, such as `Error:  100: Key not found (/a) [7]`."""
    return CommandError(status, f"Error:  {reason}")


def from_client_error(
    error: ClientError, unavailable_status: int = ExitCode.BAD_CONNECTION
) -> CommandError:
    """Converts a client error. The exit status is `unavailable_status` if no member responded."""
    status = unavailable_status if isinstance(error, ClusterUnavailable) else ExitCode.SERVER_ERROR
    return command_error(status, explain(error))


def is_refused(error: ClusterUnavailable) -> bool:
    """Returns whether no endpoint has accepted a connection."""
    return _OS_ERROR_MESSAGES.issuperset(error.errors.values())


def is_v2_disabled(error: BaseException | None) -> bool:
    """Returns whether a v2 request failed because the server does not know its path."""
    return (
        isinstance(error, ApiError)
        and error.status == HTTPStatus.NOT_FOUND
        and error.message == _UNKNOWN_PATH_MESSAGE
    )


def explain(error: ClientError) -> str:
    """Returns an error's text, with advice where the server's message does not suffice."""
    reason = one_line(str(error)) if isinstance(error, EtcdError) else str(error)
    if isinstance(error, QuorumReadFailed):
        reason = str(ClusterUnavailable(error.errors))  # Its advice is for Python programs.
    elif isinstance(error, RaftInternal) and ErrorText.NO_SPACE.matches(error.cause):
        # The server's message says neither what causes this nor what still works.
        reason += (
            ": out of space, because the disk is nearly full or --quota-backend-bytes is reached;"
            " reads and deletes still work"
        )
    elif isinstance(error, v3.Refused) and ErrorText.NO_SPACE.matches(error):
        reason += (
            ": `vardctl alarm list`, or without an alarm `vardctl check`, says how to make v3"
            " accept writes again"
        )
    elif isinstance(error, v3.Refused) and ErrorText.NO_USER.matches(error):
        reason += ": v3 has authentication enabled, so give --user NAME"
    elif is_v2_disabled(error):
        reason += ": if the members run with --enable-v2=false, use --v3"
    return "\n".join((reason, *getattr(error, "__notes__", ())))


def echo(text: str = "", *, end: str = "\n", err: bool = False) -> None:
    """Prints a line to standard output, or with `err` to standard error.

    Control characters are escaped on a terminal. A pipe gets the bytes unchanged.
    """
    write(text, end=end, err=err)


def echo_error(text: str) -> None:
    """Prints a line to standard error."""
    echo(text, err=True)


def echo_result(text: str, record: object) -> None:
    """Prints a command's result: with `--json` the record, and otherwise the text."""
    if is_only_json():
        write_json(record)
    else:
        echo(text)


def echo_json(
    value: object,
    *,
    indent: int | None = None,
    ensure_ascii: bool = True,
    ticks_per_second: int = 1,
) -> None:
    """Prints a document of `-o json`, or converts it for `--json`.

    `ticks_per_second` is the resolution of the times in it.
    """
    if is_only_json():
        write_json(with_uniform_fields(value, ticks_per_second))
        return
    # orjson cannot produce this output byte for byte: it has no spaces after separators, no ASCII
    # escapes, and it rejects the surrogates that stand for bytes which are not UTF-8.
    echo(json.dumps(value, indent=indent, ensure_ascii=ensure_ascii))


def prompt_password(label: str, user: str) -> str:
    """Reads a password from the terminal without echoing it, or as a line of standard input.

    On a terminal the prompt names the user, because one command can need two passwords. Otherwise
    the prompt is part of the output, and is the same as etcdctl's. Raises CommandError for an empty
    password, which is what an unset variable or the end of the input gives.
    """
    password = ""
    if sys.stdin.isatty():
        with contextlib.suppress(EOFError):
            password = getpass.getpass(escape_controls(f"{label} for {user}: "))
    else:
        echo(f"{label}: ", end="")
        try:
            password = password_in(sys.stdin.readline(), "the input")
        except UnicodeError:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"the input {NOT_UTF8}") from None
        except ValueError as error:
            raise command_error(ExitCode.BAD_ARGUMENTS, str(error)) from None
        echo()
    return require_password(user, password)


def require_password(user: str, password: str) -> str:
    """Returns `password`. Raises CommandError if it is empty or has an invisible character."""
    if character := describe_invisible(password):
        raise command_error(ExitCode.BAD_ARGUMENTS, f"the password of {user} has {character}")
    if not password:
        reason = f"{user} needs a password, but got an empty one, so nothing was changed"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    return password


def prompt_new_password(user: str) -> str:
    """Prompts for a new password and returns it.

    Asks twice on a terminal, where a typing error cannot be seen. Raises CommandError.
    """
    password = prompt_password("New password", user)
    if sys.stdin.isatty() and prompt_password("Repeat the new password", user) != password:
        raise command_error(ExitCode.BAD_ARGUMENTS, "the passwords differ, so nothing was changed")
    return password


def confirm(action: str) -> None:
    """Prompts for permission to do `action`, a verb phrase. Raises CommandError without it."""
    if not sys.stdin.isatty():
        reason = f"cannot prompt for confirmation without a terminal: use --yes to {action}"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason + _endpoints_note())
    if not ask(f"{action[0].upper()}{action[1:]}?"):
        raise command_error(ExitCode.BAD_ARGUMENTS, "not confirmed, so nothing was changed")


def ask(question: str) -> bool:
    """Asks a yes-or-no question, below a line with the endpoints that the command acts on.

    A variable or a context may have chosen another cluster than the user has in mind.
    """
    if endpoints := _current_endpoints():
        echo_error(f"Cluster: {endpoints}")
    return click.confirm(question, err=True)


def _endpoints_note() -> str:
    endpoints = _current_endpoints()
    return f" (cluster: {endpoints})" if endpoints else ""


def _current_endpoints() -> str:
    """Returns the endpoints of the running command's Session, if there is one."""
    context = click.get_current_context(silent=True)
    return ",".join(context.obj.endpoints) if context and context.obj else ""


def ignore_unstarted_requests() -> None:
    """Silences the warning about coroutines that were never awaited.

    Ctrl-C can arrive between the creation of a request's coroutine and its start.
    """
    warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Makes Ctrl-C exit with status 0, for commands that run until they are interrupted."""
    try:
        yield
    except KeyboardInterrupt:
        ignore_unstarted_requests()
        raise click.exceptions.Exit(0) from None


@cache
def console(*, stderr: bool = False) -> Console:
    """Returns the rich console for standard output or standard error."""
    from vard_http._vardctl.output.rich_console import (
        EscapingConsole,  # rich is slow to import
    )

    return EscapingConsole(stderr=stderr, highlight=False, soft_wrap=True, markup=False)


@contextlib.contextmanager
def spinner(text: str) -> Iterator[None]:
    """Shows `text` and a spinner during a `with` block, if standard error is a terminal.

    The spinner overwrites prompts, so read `Session.credentials` before the block.
    """
    if not sys.stderr.isatty():  # rich is slow to import.
        yield
        return
    from rich.text import Text

    # A spinner parses a plain string as markup, regardless of the console's settings.
    with console(stderr=True).status(Text(text)):
        yield
