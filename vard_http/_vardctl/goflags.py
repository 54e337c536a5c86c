"""Makes click parse command lines as etcdctl does: like Go's flag and urfave/cli 1.22.

A flag has one dash or two. Its value is the next argument or follows `=`, and a boolean flag may
have a value too (`--sort=false`). In a group, the first positional argument ends the flags. A
command accepts its flags anywhere before `--`, so that `set key value --ttl 5` works. After a
positional argument, a word such as `-5` is positional too, but a mistyped flag is an error.

The arguments are rewritten as `--flag=value ... -- argument ...` and then passed to click.
"""

from collections.abc import Callable
from typing import Any

import click

from vard_http._command_line.words import check_options, looks_like_option
from vard_http._gocompat.govalues import (
    duration_hint,
    parse_bool,
    parse_duration,
    parse_signed,
    quote,
)
from vard_http._util.escapes import one_line
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http._vardctl.etcdctl_forms import equivalent_of
from vard_http._vardctl.output.console import CommandError, echo

_NO_HELP_TOPIC_EXIT_CODE = 3  # urfave/cli's status for an unknown command


class GoCommand(click.Command):
    """Parses its arguments by Go's rules, so flags may precede or follow positional arguments."""

    @property
    def keeps_double_dash(self) -> bool:
        """Returns whether a `--` after an argument reaches the command.

        It does if the usage line contains `--`.
        """
        return any(" -- " in (param.metavar or "") for param in self.params)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            args = _translate_args(self, ctx, list(args))
        except ValueError as error:
            if not ctx.resilient_parsing:  # shell completion passes unfinished lines
                raise click.UsageError(str(error), ctx) from error
        return super().parse_args(ctx, args)


class GoGroup(GoCommand, click.Group):
    """Groups subcommands, and adds etcdctl's `help` subcommand with its alias `h`."""

    command_class = GoCommand

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return _help if cmd_name in ("help", "h") else super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if self.get_command(ctx, args[0]) is None and not ctx.resilient_parsing:
            raise _no_help_topic(args, self, ctx)
        name, command, words = super().resolve_command(ctx, args)
        if command is not None and not ctx.resilient_parsing:
            check_options(command, click.Context(command, ctx, name), words)
        return name, command, words


@click.command("help", cls=GoCommand)
@click.argument("topic", nargs=-1, metavar="[COMMAND]...")
@click.pass_context
def _help(ctx: click.Context, topic: tuple[str, ...]) -> None:
    """List the commands, or show the help for one command."""
    context = ctx.parent
    assert context is not None
    for name in topic:
        group = context.command
        command = group.get_command(context, name) if isinstance(group, click.Group) else None
        if command is None:
            raise _no_help_topic([name], group, context)
        context = click.Context(command, info_name=name, parent=context)
    echo(context.get_help())


def _no_help_topic(args: list[str], group: click.Command, ctx: click.Context) -> CommandError:
    """Returns the error for an unknown command, with what the user may have meant."""
    name = args[0]
    message = f"No help topic for '{one_line(name)}'"
    if equivalent := equivalent_of([*ctx.command_path.split()[1:], *args]):
        message += f"\nDid you mean `{equivalent}`?"
    elif isinstance(group, click.Group):
        import difflib  # Only a mistake needs it, and every command would pay for the import.

        matches = difflib.get_close_matches(name, group.list_commands(ctx), n=1)
        message += f"\nDid you mean {matches[0]}?" if matches else ""
    return CommandError(_NO_HELP_TOPIC_EXIT_CODE, message)


class GoValue[T](click.ParamType[T]):
    """Converts a flag's value with `parse`, which raises ValueError with Go's message."""

    def __init__(self, name: str, parse: Callable[[str], T]) -> None:
        self.name = name
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> T:
        if not isinstance(value, str):
            return value  # type: ignore[no-any-return]  # an already typed default
        try:
            return self._parse(value)
        except ValueError as error:
            if isinstance(param, click.Argument):
                raise click.UsageError(f"invalid argument {quote(value)}: {error}", ctx) from error
            flag = param.opts[0].lstrip("-") if param is not None else ""
            reason = f"invalid value {quote(value)} for flag -{flag}: {error}"
            raise click.UsageError(reason, ctx) from error


def parse_seconds(text: str) -> float:
    """Converts a Go duration, such as `1m30s` or `500ms`, to seconds. Raises ValueError."""
    try:
        return parse_duration(text) / NANOSECONDS_PER_SECOND
    except ValueError as error:
        raise ValueError(f"{error}{duration_hint(text)}") from None


GO_INT = GoValue("integer", parse_signed)
"""Accepts an integer in Go's syntax, such as `10`, `0x0a` or `-1`."""

GO_DURATION = GoValue("duration", parse_seconds)
"""Accepts a duration in Go's syntax and converts it to seconds."""


def _translate_args(command: GoCommand, ctx: click.Context, remaining: list[str]) -> list[str]:
    """Rewrites Go-style arguments for click. Raises ValueError with Go's message."""
    options = [param for param in command.get_params(ctx) if isinstance(param, click.Option)]
    known = {
        name.lstrip("-"): (name, option)
        for option in options
        for name in (*option.opts, *option.secondary_opts)
    }
    value_flags: list[str] = []
    boolean_flags: dict[str, bool] = {}
    used_names: dict[click.Option, str] = {}
    arguments: list[str] = []
    while remaining:
        text = remaining.pop(0)
        if text == "--":
            if command.keeps_double_dash and arguments:
                arguments.append("--")
            arguments += remaining
            break
        body = text[2:] if text.startswith("--") else text[1:]
        name, equals, value = body.partition("=")
        looks_like_flag = text.startswith("-") and text != "-"
        # The program that a command runs has flags of its own.
        may_be_argument = command.keeps_double_dash or not looks_like_option(text)
        if not looks_like_flag or (arguments and name not in known and may_be_argument):
            arguments.append(text)
            if isinstance(command, GoGroup):
                arguments += remaining  # the rest belongs to the subcommand
                break
            continue
        if not body or body[0] in "-=":
            raise ValueError(f"bad flag syntax: {text}")
        if name not in known and arguments:
            spelling = text.partition("=")[0]
            raise ValueError(f"there is no such option: {spelling}; put -- before such an argument")
        if name not in known:
            raise ValueError(f"flag provided but not defined: -{name}")
        spelling, option = known[name]
        if used_names.setdefault(option, name) != name and not option.secondary_opts:
            long_name = option.opts[0].lstrip("-")
            alias = option.opts[1].lstrip("-")
            raise ValueError(f"Cannot use two forms of the same flag: {alias} {long_name}")
        if option.is_flag:
            is_set = not equals or _parse_boolean_flag(name, value)
            if option.secondary_opts and not is_set:  # `--quorum=false` is `--no-quorum`.
                opposite = option.secondary_opts if spelling in option.opts else option.opts
                spelling, is_set = opposite[0], True
            boolean_flags[spelling] = is_set
            continue
        if not equals:
            if not remaining:
                raise ValueError(f"flag needs an argument: -{name}")
            value = remaining.pop(0)
        # click reads `--name=value`, but `-nvalue` for a short option.
        separator = "=" if spelling.startswith("--") else ""
        value_flags.append(f"{spelling}{separator}{value}")
    translated = value_flags + [spelling for spelling, enabled in boolean_flags.items() if enabled]
    if arguments:
        translated += ["--", *arguments]
    return translated


def _parse_boolean_flag(name: str, value: str) -> bool:
    try:
        return parse_bool(value)
    except ValueError as error:
        raise ValueError(f"invalid boolean value {quote(value)} for -{name}: {error}") from error
