"""The command `vardctl`: its global options, which commands there are, and how a run ends.

A module is imported when one of its commands is asked for, so that one command does not wait for
what others need.
"""

import contextlib
import importlib
import keyword
import os
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click

from vard_http import __version__
from vard_http.client import ClientError
from vard_http.ctl.console import CommandError, ExitCode, echo, echo_error, from_client_error
from vard_http.ctl.contexts import resolve_options
from vard_http.ctl.goflags import GoCommand, GoGroup
from vard_http.ctl.options import options
from vard_http.ctl.session import Session

_INTERRUPTED = 130

SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    "Keys": {
        "keys": "get set put mk update rm ls mkdir setdir updatedir rmdir",
        "watching": "watch exec-watch",
        "finding": "find",
        "purging": "history",
        "values": "diff restore",
    },
    "Cluster": {"members": "cluster-health member backup", "importing": "import"},
    "Access": {"access": "user role auth why"},
    "Subtrees and values": {"drawing": "tree", "subtrees": "dump load", "values": "edit"},
    "Locks and elections": {"locking": "lock elect"},
    "The cluster as it runs": {"status": "status check", "top": "top", "bench": "bench"},
    "Shell": {"contexts": "context", "completion": "completion"},
}
"""The commands of each module, which has them under their names, with `_` for `-` and behind a
keyword of Python."""

_MODULES: Final[Mapping[str, str]] = {
    name: module
    for modules in SECTIONS.values()
    for module, names in modules.items()
    for name in names.split()
}


class LazyGroup(GoGroup):
    """The commands of `SECTIONS`."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_MODULES)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _MODULES:
            return super().get_command(ctx, cmd_name)
        module = importlib.import_module(f"vard_http.ctl.{_MODULES[cmd_name]}")
        command = getattr(module, cmd_name.replace("-", "_") + "_" * keyword.iskeyword(cmd_name))
        assert isinstance(command, click.Command)
        return _with_examples(command, cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for section, modules in SECTIONS.items():
            names = " ".join(modules.values()).split()
            commands = [(name, self.get_command(ctx, name)) for name in names]
            with formatter.section(section):
                formatter.write_dl(
                    [(name, each.get_short_help_str(100)) for name, each in commands if each]
                )


def _with_examples(command: click.Command, name: str) -> click.Command:
    """Ends its help page, and those of what is below it, with command lines to copy."""
    lines = Path(__file__).with_name("examples.txt").read_text().splitlines()
    own = [f"  {line}" for line in lines if re.match(rf"vardctl (-\S+ \S+ )*{name}\b", line)]
    command.epilog = "\n".join(["\b", "Examples:", *own])
    for below, each in command.commands.items() if isinstance(command, click.Group) else ():
        _with_examples(each, f"{name} {below}")
    return command


@click.group(
    cls=LazyGroup,
    params=options("vardctl"),
    context_settings={"help_option_names": ["--help", "-h"]},
    epilog="To begin: `vardctl check`, `vardctl tree`, `vardctl find TEXT`. The page of each"
    " command has examples: `vardctl help COMMAND`.",
)
@click.version_option(
    __version__, "--version", "-v", message="vardctl version: %(version)s\nAPI version: 2"
)
@click.pass_context
def vardctl(ctx: click.Context, /, **_: Any) -> None:
    """Asks and changes a cluster of vard_http, or of etcd with its v2 API."""
    ctx.obj = Session(resolve_options(ctx))


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command line, given without the program's name; returns the exit status."""
    try:
        return _run(argv)
    except (click.Abort, KeyboardInterrupt):
        return _INTERRUPTED
    except OSError as error:
        if not isinstance(error, BrokenPipeError):
            echo_error(f"Error:  {error}")
        # Drop what could not be written, or Python complains of it at its end.
        with contextlib.suppress(OSError):  # standard output may have no descriptor
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return ExitCode.BAD_ARGUMENTS


def _run(argv: Sequence[str] | None) -> int:
    try:
        status = vardctl.main(argv, prog_name="vardctl", standalone_mode=False)
    except click.exceptions.NoArgsIsHelpError as error:
        echo(error.ctx.get_help())
        return ExitCode.SUCCESS
    except click.UsageError as error:
        # etcdctl's commands show their help page with a command line that cannot be read.
        if error.ctx is not None and isinstance(error.ctx.command, GoCommand):
            mark = "." if isinstance(error.ctx.command, GoGroup) else ":"
            echo(f"Incorrect Usage{mark} {error.message}\n\n{error.ctx.get_help()}")
            echo_error(error.message)
        else:
            error.show()
        return ExitCode.BAD_ARGUMENTS
    except click.ClickException as error:
        echo_error(f"Error:  {error.format_message()}")
        return ExitCode.BAD_ARGUMENTS
    except (ClientError, CommandError) as error:
        failure = error if isinstance(error, CommandError) else from_client_error(error)
        if failure.message is not None:
            echo_error(failure.message)
        return failure.status
    return status if isinstance(status, int) else ExitCode.SUCCESS
