"""What vardctl and its commands take: the options of options.toml, and etcdctl's arguments.

A variable may be named `VARDCTL_...` or, as etcdctl's, `ETCDCTL_...`; the first is looked at first.
"""

import sys
import tomllib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import Exit, Failed, failed
from vard_http.ctl.goflags import GO_DURATION, GO_INT
from vard_http.ctl.session import Options, pass_session
from vard_http.transfer.tree import path_of, text_of

Command = Callable[..., Any]

_TYPES: Final = {
    "number": GO_INT,
    "duration": GO_DURATION,
    "seconds": click.FloatRange(min=0),
    "from 0": click.IntRange(min=0),
    "from 1": click.IntRange(min=1),
    "path": click.Path(),
    "file": click.Path(dir_okay=False, path_type=Path),
}
_TABLE: Final = tomllib.loads(Path(__file__).with_name("options.toml").read_text("utf-8"))


def options(command: str) -> Callable[[Command], Command]:
    """Gives a command the options of options.toml; `vardctl` has the defaults of Options."""

    def decorated(function: Command) -> Command:
        for names, settings in reversed(_TABLE[command].items()):
            one = {"is_flag": not settings.keys() & {"metavar", "choice"}, **settings}
            if "choice" in one:
                one["type"] = click.Choice(one.pop("choice"))
            elif "type" in one:
                one["type"] = _TYPES[one["type"]]
            if one.pop("keys", False):
                one["shell_complete"] = complete_key
            if command == "vardctl":
                one["default"] = getattr(Options, names.split()[0].strip("-").replace("-", "_"))
            function = click.option(*names.split(), **one)(function)
        return function

    return decorated


def takes(
    metavar: str, name: str = "arguments", read: Callable[[Sequence[str]], Any] = tuple
) -> Callable[[Command], Command]:
    """Gives a command its Session, and as `name` what `read` makes of all arguments.

    Without a `metavar` there may be none.
    """
    if not metavar:
        read = only("No arguments accepted", 0)
    argument = click.argument(
        name,
        nargs=-1,
        type=click.UNPROCESSED,
        metavar=metavar,
        shell_complete=complete_key if "KEY" in metavar else None,
        expose_value=bool(metavar),
        callback=lambda _ctx, _parameter, given: read(given),
    )
    return lambda command: argument(pass_session(command))


def only(complaint: str, count: int = 1) -> Callable[[Sequence[str]], Any]:
    """The one argument, or `count` of them; if there are not so many `complaint` says so."""

    def read(arguments: Sequence[str]) -> str | Sequence[str]:
        if len(arguments) != count:
            raise Failed(Exit.BAD_ARGUMENTS, complaint)
        return arguments[0] if count == 1 else arguments

    return read


def first_key(arguments: Sequence[str]) -> str:
    """The key that a command is about. Raises Failed.

    `.` and `..` are steps in its path, as Go takes them.
    """
    if not arguments:
        raise failed(Exit.BAD_ARGUMENTS, "key required")
    return text_of(path_of(arguments[0]))


def value_of(arguments: Sequence[str]) -> str:
    """The value that follows a key, else all of standard input. Raises Failed."""
    if len(arguments) > 1:
        return arguments[1]
    value = sys.stdin.buffer.read().decode(errors="surrogateescape")
    if not value:
        raise failed(Exit.BAD_ARGUMENTS, "value required")
    return value
