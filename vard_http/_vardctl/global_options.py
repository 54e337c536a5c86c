"""Lets global options follow the command, by moving them before it."""

import re
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

import click

from vard_http._command_line.words import options_of
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.output.console import ExitCode, command_error

FORMATS: Final = ("simple", "extended", "json", "table")

_HELP: Final = re.compile(r"--?(h|help)(=.*)?", re.DOTALL)


def split_global_options(ctx: click.Context, args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Returns the global options, and the command with everything else.

    A command's own option of the same name wins, and nothing after `--` is moved. Raises
    CommandError for an option whose value is empty, or that may be meant as an argument.
    """
    command = ctx.command
    global_options = options_of(command, ctx)
    moved: list[str] = []
    kept: list[str] = []
    argument_count = 0
    after_key: list[str] = []
    in_place_of_value = ""
    option_words: list[str] = []
    remaining = list(args)
    while remaining and remaining[0] != "--" and not _is_in_program(command, argument_count):
        word = remaining.pop(0)
        if not word.startswith("-") or word == "-":
            kept.append(word)
            if kept == ["history", "purge"]:
                continue  # It is a subcommand, although `history` is no group.
            if not isinstance(command, click.Group):
                argument_count += 1
                after_key = list(remaining) if argument_count == 1 else []
            elif subcommand := command.get_command(ctx, word):
                command = subcommand
            else:
                argument_count += 1
                break
            continue
        option_words.append(word)
        name, equals, attached = word.lstrip("-").partition("=")
        following = remaining[0] if remaining else None
        own = options_of(command, ctx).get(name)
        if name == "w" and (equals or following in FORMATS):  # `status` has a -w without a value
            own = None
        option = own or global_options.get(name)
        words = [word]
        if option and not equals and following is not None and not option.is_flag:
            words.append(remaining.pop(0))
        is_empty = words[1:] == [""] or (equals and not attached)
        if option and is_empty:
            _reject_empty(option, word.removesuffix("="))
        if command is ctx.command:
            moved += words
        elif own or option is None or not option.expose_value:
            kept += words
        elif len(words) == 1 and not (equals or option.is_flag):
            raise click.UsageError(f"flag needs an argument: -{name}", ctx)
        else:
            moved += words
            if after_key == [word, *remaining] and _takes_value(command):
                in_place_of_value = word.partition("=")[0]
    if _is_in_program(command, argument_count):
        option_words += takewhile(lambda word: word != "--", remaining)
    # `set KEY "$VALUE"` or `lock job df -h` would succeed, and do nothing.
    if argument_count and (asks_for_help := next(filter(_HELP.fullmatch, option_words), "")):
        reason = (
            f"{asks_for_help.partition('=')[0]} may be meant as an argument: put -- before it, or"
            " give --help without arguments"
        )
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    if in_place_of_value and argument_count == 1 and not remaining[1:]:
        reason = (
            f"{in_place_of_value} may be meant as an option or as VALUE: put the option before KEY,"
            " or -- before VALUE"
        )
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    return moved, kept + remaining


def _reject_empty(option: click.Option, spelling: str) -> None:
    """Raises CommandError, unless an empty string is a value of the option like any other.

    It usually comes from an unset variable, and must not act as if the option were left out.
    """
    if option.metavar != "VALUE" and not option.is_flag:
        raise command_error(
            ExitCode.BAD_ARGUMENTS, f"{spelling} is empty; give a value, or leave it out"
        )


def _is_in_program(command: click.Command, argument_count: int) -> bool:
    """Returns whether the next word belongs to the program that the command runs.

    `exec-watch KEY PROGRAM -u` passes options to PROGRAM even without `--`.
    """
    return isinstance(command, GoCommand) and command.keeps_double_dash and argument_count > 1


def _takes_value(command: click.Command) -> bool:
    """Returns whether the command stores its second argument, or else its standard input."""
    return any(param.metavar == "KEY [VALUE]" for param in command.params)
