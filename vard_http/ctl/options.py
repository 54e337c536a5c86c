"""The options of vardctl and its commands, which are in options.toml, and what the global ones say.

A variable may be named `VARDCTL_...` or, as etcdctl's, `ETCDCTL_...`; the first is looked at first.
"""

import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import click
from click.shell_completion import CompletionItem

from vard_http.ctl.goflags import GO_DURATION, GO_INT

DEFAULT_ENDPOINTS: Final = "http://127.0.0.1:2379,http://127.0.0.1:4001"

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


@dataclass(frozen=True)
class Options:
    """What holds for every command, by the names of the flags; texts are empty if nothing is said.

    `endpoints` are separated by commas. Times are in seconds; 0 is no limit for `timeout`.
    """

    context: str = ""
    debug: bool = False
    no_sync: bool = False
    output: str = "simple"
    endpoints: str = ""
    discovery_srv: str = ""
    discovery_srv_name: str = ""
    insecure_discovery: bool = False
    cert_file: str = ""
    key_file: str = ""
    ca_file: str = ""
    username: str = ""
    timeout: float = 2.0
    total_timeout: float = 5.0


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
                one["shell_complete"] = _complete_key
            if command == "vardctl":
                one["default"] = getattr(Options, names.split()[0].strip("-").replace("-", "_"))
            function = click.option(*names.split(), **one)(function)
        return function

    return decorated


def _complete_key(
    ctx: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem[str]]:
    from vard_http.ctl.completion import complete_key  # it needs the options

    return complete_key(ctx, parameter, incomplete)
