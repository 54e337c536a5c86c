"""The options of vardctl and its commands, which are in options.toml.

A variable may be named `VARDCTL_...` or, as etcdctl's, `ETCDCTL_...`; the first is looked at first.
"""

import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from vard_http.ctl.completion import complete_key
from vard_http.ctl.goflags import GO_DURATION, GO_INT
from vard_http.ctl.session import Options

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
