"""What a command says, what it asks for, and how it fails, with etcdctl's exit statuses."""

import contextlib
import getpass
import sys
from collections.abc import Iterator
from enum import IntEnum
from functools import cache
from typing import TYPE_CHECKING

import click

from vard_http.client import ClientError, ClusterUnavailable, RaftInternal
from vard_http.terminal import write

if TYPE_CHECKING:
    from rich.console import Console
    from rich.status import Status


class ExitCode(IntEnum):
    """etcdctl's exit statuses."""

    SUCCESS = 0
    BAD_ARGUMENTS = 1
    BAD_CONNECTION = 2
    SERVER_ERROR = 4
    UNHEALTHY = 5


class CommandError(Exception):
    """Ends the command: `message` is a line for standard error, `status` is for the shell."""

    def __init__(self, status: int, message: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


def command_error(status: int, reason: object) -> CommandError:
    """A failure that is told as etcdctl tells it: `Error:  100: Key not found (/a) [7]`."""
    return CommandError(status, f"Error:  {reason}")


def from_client_error(
    error: ClientError, unavailable_status: int = ExitCode.BAD_CONNECTION
) -> CommandError:
    """The failure that an error of the client is; with status `unavailable_status` if nobody
    answered.

    A full disk is told in more words than the server has for it.
    """
    reason = str(error)
    if isinstance(error, RaftInternal) and "space exceeded" in error.cause:
        reason += (
            ": there is no room for writes, as the disk is nearly full or holds as much as"
            " --quota-backend-bytes allows; reads and deletes go on"
        )
    return command_error(
        unavailable_status if isinstance(error, ClusterUnavailable) else ExitCode.SERVER_ERROR,
        reason,
    )


def echo(text: str = "", *, end: str = "\n", err: bool = False) -> None:
    """A line on standard output, or on standard error.

    A terminal gets control characters escaped; a pipe gets all bytes as they were.
    """
    write(text, end=end, err=err)


def echo_error(text: str) -> None:
    echo(text, err=True)


def prompt_password(prompt: str) -> str:
    """One line: from the terminal, where it does not show, or from standard input."""
    if sys.stdin.isatty():
        return getpass.getpass(prompt)
    echo(prompt, end="")
    password = sys.stdin.readline().rstrip("\n")
    echo()
    return password


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """For what goes on until Ctrl-C: that is how one ends it, and no failure."""
    try:
        yield
    except KeyboardInterrupt:
        raise click.exceptions.Exit(0) from None


@cache
def console(*, stderr: bool = False) -> "Console":
    """Standard output, or standard error, for rich's texts."""
    from vard_http.ctl.rich_console import EscapingConsole  # rich is slow to import

    return EscapingConsole(stderr=stderr, highlight=False, soft_wrap=True, markup=False)


def spinner(text: str) -> "Status":
    """Show `text` on standard error, if that is a terminal, for the length of a `with` block."""
    from rich.text import Text

    # A spinner reads a plain string as markup, whatever its console's settings are.
    return console(stderr=True).status(Text(text))
