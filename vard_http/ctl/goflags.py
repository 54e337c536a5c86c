"""Command lines by the rules of Go's flag package, and of urfave/cli 1.22 where it has its own.

A flag has one dash or two, its value follows or stands behind `=`, and a flag without a value may
be given one (`--sort=false`). The first argument that is no flag ends the flags; but a command
finds its flags anywhere before `--`, so that `set key value --ttl 5` works. What begins with a dash
and is no flag of the command is an argument if another one came before: `set key -5`.

What is read here becomes a line that click reads: `--flag=value ... -- argument ...`.
"""

import difflib
import sys
from collections.abc import Callable
from typing import Any, TypeVar

import click

from vard_http.ctl.console import CommandError, echo
from vard_http.gocompat.govalues import parse_bool, parse_duration, parse_signed, quote

T = TypeVar("T")

_NO_SUCH_TOPIC = 3


class GoCommand(click.Command):
    """A command of etcdctl's: flags come before its arguments or after them."""

    @property
    def keeps_dashes(self) -> bool:
        """Whether a `--` behind an argument stays one: where the usage shows it there."""
        return any(" -- " in (one.metavar or "") for one in self.params)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            args = _for_click(self, ctx, list(args))
        except ValueError as error:
            if not ctx.resilient_parsing:  # a line that a shell completes may be unfinished
                raise click.UsageError(str(error), ctx) from error
        return super().parse_args(ctx, args)


class GoGroup(GoCommand, click.Group):
    """A command that others are below, read by Go's rules; one of them is `help`, or `h`."""

    command_class = GoCommand

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return _help if cmd_name in ("help", "h") else super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if self.get_command(ctx, args[0]) is None and not ctx.resilient_parsing:
            raise _no_help_topic(args[0], self, ctx)
        return super().resolve_command(ctx, args)


@click.command("help", cls=GoCommand)
@click.argument("topic", nargs=-1, metavar="[COMMAND]...")
@click.pass_context
def _help(ctx: click.Context, topic: tuple[str, ...]) -> None:
    """Show the commands, or the page of one."""
    shown = ctx.parent
    assert shown is not None
    for name in topic:
        group = shown.command
        command = group.get_command(shown, name) if isinstance(group, click.Group) else None
        if command is None:
            raise _no_help_topic(name, group, shown)
        shown = click.Context(command, info_name=name, parent=shown)
    echo(shown.get_help())


def _no_help_topic(name: str, group: click.Command, ctx: click.Context) -> CommandError:
    """On a terminal with the command that may have been meant."""
    message = f"No help topic for '{name}'"
    if isinstance(group, click.Group) and sys.stderr.isatty():
        near = difflib.get_close_matches(name, group.list_commands(ctx), n=1)
        message += f"\nDid you mean {near[0]}?" if near else ""
    return CommandError(_NO_SUCH_TOPIC, message)


class GoValue(click.ParamType[T]):
    """A value that `parse` reads, which raises ValueError with Go's reason."""

    def __init__(self, name: str, parse: Callable[[str], T]) -> None:
        self.name = name
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> T:
        if not isinstance(value, str):
            return value  # type: ignore[no-any-return]  # the default
        try:
            return self._parse(value)
        except ValueError as error:
            flag = param.opts[0].lstrip("-") if param is not None else ""
            reason = f"invalid value {quote(value)} for flag -{flag}: {error}"
            raise click.UsageError(reason, ctx) from error


GO_INT = GoValue("integer", parse_signed)
"""A whole number as Go writes it: `10`, `0x0a`, `-1`."""

GO_DURATION = GoValue("duration", lambda text: parse_duration(text) / 1e9)
"""A duration as Go writes it, such as `1m30s` or `500ms`; becomes seconds."""


def _for_click(command: GoCommand, ctx: click.Context, rest: list[str]) -> list[str]:
    """The same command line as click reads it. Raises ValueError with Go's reason."""
    options = [one for one in command.get_params(ctx) if isinstance(one, click.Option)]
    known = {name.lstrip("-"): (name, option) for option in options for name in option.opts}
    values: list[str] = []
    switches: dict[str, bool] = {}
    names: dict[click.Option, str] = {}
    arguments: list[str] = []
    while rest:
        text = rest.pop(0)
        if text == "--":
            arguments += ["--", *rest] if command.keeps_dashes and arguments else rest
            break
        body = text[2:] if text.startswith("--") else text[1:]
        name, equals, value = body.partition("=")
        if len(text) < 2 or text[0] != "-" or (arguments and name not in known):
            arguments.append(text)
            if not isinstance(command, GoGroup):
                continue
            arguments += rest
            break
        if not body or body[0] in "-=":
            raise ValueError(f"bad flag syntax: {text}")
        if name not in known:
            raise ValueError(f"flag provided but not defined: -{name}")
        spelling, flag = known[name]
        if names.setdefault(flag, name) != name:
            second, first = flag.opts[1].lstrip("-"), flag.opts[0].lstrip("-")
            raise ValueError(f"Cannot use two forms of the same flag: {second} {first}")
        if flag.is_flag:
            switches[spelling] = not equals or _is_on(name, value)
        elif not equals and not rest:
            raise ValueError(f"flag needs an argument: -{name}")
        else:
            value = value if equals else rest.pop(0)
            values.append(f"{spelling}{'=' * spelling.startswith('--')}{value}")
    on = [spelling for spelling, is_on in switches.items() if is_on]
    return [*values, *on, *(["--", *arguments] if arguments else [])]


def _is_on(name: str, value: str) -> bool:
    try:
        return parse_bool(value)
    except ValueError as error:
        raise ValueError(f"invalid boolean value {quote(value)} for -{name}: {error}") from error
