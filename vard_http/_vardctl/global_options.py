"""Lets global options follow the command, by moving them before it."""

from collections.abc import Sequence
from typing import Final

import click

from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.output.console import ExitCode, command_error

_FORMATS: Final = ("simple", "extended", "json", "table")


def split_global_options(ctx: click.Context, args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns the global options, and the command with everything else.

    A command's own option of the same name wins, and nothing after `--` is moved. Raises
    CommandError for an option whose value is empty.
    """
    command = ctx.command
    global_options = _options_of(command, ctx)
    moved: list[str] = []
    kept: list[str] = []
    argument_count = 0
    after_key: list[str] = []
    remaining = list(args)
    while remaining and remaining[0] != "--" and not _is_in_program(command, argument_count):
        word = remaining.pop(0)
        if not word.startswith("-") or word == "-":
            kept.append(word)
            if not isinstance(command, click.Group):
                argument_count += 1
                after_key = list(remaining) if argument_count == 1 else []
            elif subcommand := command.get_command(ctx, word):
                command = subcommand
            else:
                break
            continue
        name, equals, attached = word.lstrip("-").partition("=")
        following = remaining[0] if remaining else None
        own = _options_of(command, ctx).get(name)
        if name == "w" and (equals or following in _FORMATS):  # `status` has a -w without a value
            own = None
        option = own or global_options.get(name)
        words = [word]
        if option and not equals and following is not None and _takes(command, option, following):
            words.append(remaining.pop(0))
        is_value = after_key == [word, *remaining] and _is_value(command, ctx, following)
        is_empty = words[1:] == [""] or (equals and not attached)
        if option and is_empty and (own or not is_value):
            _reject_empty(option, word.removesuffix("="))
        if command is ctx.command:
            moved += words
        elif own or is_value or option is None or not option.expose_value:
            kept += words
        elif len(words) == 1 and not (equals or option.is_flag):
            raise click.UsageError(f"flag needs an argument: -{name}", ctx)
        else:
            moved += words
    return moved, kept + remaining


def _reject_empty(option: click.Option, spelling: str) -> None:
    """Raises CommandError, unless an empty string is a value of the option like any other.

    It usually comes from an unset variable, and must not act as if the option were left out.
    """
    if option.metavar != "VALUE" and not option.is_flag:
        raise command_error(
            ExitCode.BAD_ARGUMENTS, f"{spelling} is empty; give a value, or leave it out"
        )


def _options_of(command: click.Command, ctx: click.Context) -> dict[str, click.Option]:
    options = (param for param in command.get_params(ctx) if isinstance(param, click.Option))
    return {name.lstrip("-"): option for option in options for name in option.opts}


def _takes(command: click.Command, option: click.Option, following: str) -> bool:
    """Returns whether the next word is the option's value. Outside Go's rules, that is optional."""
    return not option.is_flag and (isinstance(command, GoCommand) or not following.startswith("--"))


def _is_in_program(command: click.Command, argument_count: int) -> bool:
    """Returns whether the next word belongs to the program that the command runs.

    `exec-watch KEY PROGRAM -u` passes options to PROGRAM even without `--`.
    """
    return isinstance(command, GoCommand) and command.keeps_double_dash and argument_count > 1


def _is_value(command: click.Command, ctx: click.Context, following: str | None) -> bool:
    """Returns whether a word that looks like a global option is the command's VALUE.

    As in etcdctl, `set KEY --debug` stores that word, if only its own options follow.
    """
    arguments = (param for param in command.params if isinstance(param, click.Argument))
    takes_value = any("VALUE" in (argument.metavar or "") for argument in arguments)
    if not (isinstance(command, GoCommand) and takes_value):
        return False
    if following is None:
        return True
    name = following.lstrip("-").partition("=")[0]
    return following.startswith("-") and name in _options_of(command, ctx)
