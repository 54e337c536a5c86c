"""What vardctl and its commands take: the options of options.toml, and etcdctl's arguments.

A variable may be named `VARDCTL_...` or, as etcdctl's, `ETCDCTL_...`; the first is looked at first.
"""

import sys
import tomllib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from vard_http.backup.tree import path_of, text_of
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import CommandError, ExitCode, command_error
from vard_http.ctl.goflags import GO_DURATION, GO_INT, GoCommand
from vard_http.ctl.session import Options, pass_session

_TYPES: Final = {
    "number": GO_INT,
    "duration": GO_DURATION,
    "share": click.FLOAT,
    "seconds": click.FloatRange(min=0),
    "from 0": click.IntRange(min=0),
    "from 1": click.IntRange(min=1),
    "path": click.Path(),
    "file": click.Path(dir_okay=False, path_type=Path),
}
_TABLE: Final = tomllib.loads(Path(__file__).with_name("options.toml").read_text("utf-8"))


def options(table: str) -> list[click.Parameter]:
    """Those of a table of options.toml, if there is one; `vardctl` has the defaults of Options."""
    made: list[click.Parameter] = []
    for names, settings in _TABLE.get(table, {}).items():
        one = {"is_flag": not settings.keys() & {"metavar", "choice"}, **settings}
        if "choice" in one:
            one["type"] = click.Choice(one.pop("choice"))
        elif "type" in one:
            one["type"] = _TYPES[one["type"]]
        if one.pop("keys", False):
            one["shell_complete"] = complete_key
        if table == "vardctl":
            one["default"] = getattr(Options, names.split()[0].strip("-").replace("-", "_"))
        made.append(click.Option(names.split(), **one))
    return made


def native_command(function: Callable[..., Any]) -> click.Command:
    """A command of our own, which is given its Session and the options of its name."""
    made = click.command(pass_session(function))
    made.params += options(function.__name__)
    return made


def go_command(
    usage: str,
    read: Callable[[Sequence[str]], Any] = tuple,
    parameter: str = "arguments",
    *,
    below: click.Group | None = None,
    table: str = "",
    help: str | None = None,
) -> Callable[[Callable[..., Any]], click.Command]:
    """A command of etcdctl's; `usage` is its name, and then its arguments if it may have any.

    It is given its Session, the options of `table`, and as `parameter` what `read` makes of all
    arguments. Unless it is `below` a group, its name is the default for `table`.
    """
    name, _, metavar = usage.partition(" ")
    if not metavar:
        read = exact_arguments("No arguments accepted", 0)
    arguments = click.Argument(
        [parameter],
        nargs=-1,
        type=click.UNPROCESSED,
        metavar=metavar,
        shell_complete=complete_key if "KEY" in metavar else None,
        expose_value=bool(metavar),
        callback=lambda _ctx, _parameter, given: read(given),
    )
    params = [*options(table if below else table or name), arguments]
    make = (below or click).command(name, cls=GoCommand, params=params, help=help)
    return lambda function: make(pass_session(function))


def exact_arguments(complaint: str, count: int = 1) -> Callable[[Sequence[str]], Any]:
    """The one argument, or `count` of them; if there are not so many `complaint` says so."""

    def read(arguments: Sequence[str]) -> str | Sequence[str]:
        if len(arguments) != count:
            raise CommandError(ExitCode.BAD_ARGUMENTS, complaint)
        return arguments[0] if count == 1 else arguments

    return read


def first_key(arguments: Sequence[str]) -> str:
    """The key that a command is about. Raises Failed.

    `.` and `..` are steps in its path, as Go takes them.
    """
    if not arguments:
        raise command_error(ExitCode.BAD_ARGUMENTS, "key required")
    return text_of(path_of(arguments[0]))


def value_of(arguments: Sequence[str]) -> str:
    """The value that follows a key, else all of standard input. Raises Failed."""
    if len(arguments) > 1:
        return arguments[1]
    value = sys.stdin.buffer.read().decode(errors="surrogateescape")
    if not value:
        raise command_error(ExitCode.BAD_ARGUMENTS, "value required")
    return value
