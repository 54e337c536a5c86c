"""The options and positional arguments that several commands share."""

import functools
import sys
from collections.abc import Callable, Sequence
from typing import Any

import click

from vard_http._command_line.seconds import Seconds
from vard_http._util.shell import shell_word
from vard_http._vardctl.apis.keyspace import Scope
from vard_http._vardctl.apis.v3.leases import parse_lease
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.goflags import GO_INT, GoValue
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    from_client_error,
    is_refused,
)
from vard_http.client.errors import ClientError, ClusterUnavailable, QuorumReadFailed

ArgumentParser = Callable[[Sequence[str]], Any]
"""Validates all positional arguments of a command and returns the value that the command gets."""

output_option = click.option("--output", "-o", metavar="FORMAT", hidden=True)
"""Accepts etcdctl's `-o json`. The help shows only `--json`."""

yes_option = click.option("--yes", "-y", is_flag=True, help="Do not prompt for confirmation.")

show_secrets_option = click.option(
    "--show-secrets", is_flag=True, help="Show the content of Kubernetes Secrets."
)


def _parse_ttl(_ctx: click.Context, _parameter: click.Parameter, ttl: int) -> int | None:
    if ttl < 0:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"--ttl {ttl} is negative; 0 means no TTL")
    return ttl or None


ttl_option = click.option(
    "--ttl",
    type=Seconds(GO_INT),
    metavar="SECONDS",
    default=0,
    callback=_parse_ttl,
    help="Time to live.",
)

prefix_option = click.option(
    "--prefix", is_flag=True, help="Select all keys that begin with KEY (v3 only)."
)

subtree_option = click.option(
    "--recursive",
    "-r",
    is_flag=True,
    help="Select both KEY and the keys below it, as `rm -r` does.",
)

LEASE_ID = GoValue("lease", parse_lease)
"""Accepts a lease ID in hexadecimal."""


def quorum_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Declares `--no-quorum`, and names it in the error if no member serves the command's read."""

    @functools.wraps(function)
    def read(*arguments: Any, quorum: bool, **options: Any) -> Any:
        try:
            return function(*arguments, quorum=quorum, **options)
        except (ClientError, CommandError) as error:
            cause = error if isinstance(error, ClientError) else error.__cause__
            if not (quorum and isinstance(cause, ClusterUnavailable)) or is_refused(cause):
                raise
            failure = error if isinstance(error, CommandError) else from_client_error(error)
            advice = QuorumReadFailed.advice("--no-quorum")
            raise CommandError(failure.status, f"{failure.message}\n{advice}") from error

    return click.option(
        "--quorum/--no-quorum",
        "-q",
        default=True,
        help="Read through a quorum, which is the default, or read one member's possibly old copy.",
    )(read)


def optional_argument[F: Callable[..., Any]](name: str, **settings: Any) -> Callable[[F], F]:
    """Declares an argument that is an empty string if it is left out, and must not be given so."""

    def check(_ctx: click.Context, _parameter: click.Parameter, value: str | None) -> str:
        if value == "":
            reason = f"{name.upper()} is empty; give one, or leave it out"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        return value or ""

    return click.argument(name, required=False, callback=check, **settings)


def scope_of(*, recursive: bool, prefix: bool) -> Scope:
    """Returns the scope that the flags `--recursive` and `--prefix` select. Raises CommandError."""
    if recursive and prefix:
        raise command_error(ExitCode.BAD_ARGUMENTS, "give either --recursive or --prefix")
    if prefix:
        return Scope.PREFIX
    return Scope.SUBTREE if recursive else Scope.KEY


def positional[F: Callable[..., Any]](
    metavar: str, parse: ArgumentParser = tuple, name: str = "arguments"
) -> Callable[[F], F]:
    """Declares the positional arguments of an etcdctl command.

    click would report a wrong number of arguments in its own words. To keep etcdctl's messages,
    one click argument collects them all, and the command receives `parse(arguments)` as `name`.
    It takes at most one argument for each word of `metavar`, unless that ends with `]...`.
    """

    def check(_ctx: click.Context, _parameter: click.Parameter, arguments: Sequence[str]) -> Any:
        if not metavar.endswith("]..."):
            reject_extra(arguments, len(metavar.split()))
        return parse(arguments)

    return click.argument(
        name,
        nargs=-1,
        type=click.UNPROCESSED,
        metavar=metavar,
        shell_complete=complete_key if "KEY" in metavar else None,
        expose_value=bool(metavar),
        callback=check,
    )


def reject_extra(arguments: Sequence[str], count: int) -> None:
    """Raises CommandError if there are more than `count` arguments."""
    if len(arguments) > count and not click.get_current_context().resilient_parsing:
        reason = f"unexpected argument {shell_word(arguments[count])}"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def exact_arguments(message: str, count: int = 1) -> ArgumentParser:
    """Returns a parser that fails with `message` unless there are exactly `count` arguments.

    The parser returns a single argument as a string, and several as a sequence.
    """

    def parse(arguments: Sequence[str]) -> str | Sequence[str]:
        if len(arguments) != count:
            raise CommandError(ExitCode.BAD_ARGUMENTS, message)
        return arguments[0] if count == 1 else arguments

    return parse


def no_arguments[F: Callable[..., Any]](function: F) -> F:
    """Makes an etcdctl command reject positional arguments."""
    return positional("")(function)


def first_key(arguments: Sequence[str]) -> str:
    """Returns the first argument as the key. Raises CommandError if there is none."""
    if not arguments:
        raise command_error(ExitCode.BAD_ARGUMENTS, "key required")
    return arguments[0]


def read_value(arguments: Sequence[str]) -> str:
    """Returns the argument after the key, or else all of standard input. Raises CommandError."""
    if len(arguments) > 1:
        return arguments[1]
    value = sys.stdin.buffer.read().decode(errors="surrogateescape")
    if not value:
        raise command_error(ExitCode.BAD_ARGUMENTS, "value required")
    return value
