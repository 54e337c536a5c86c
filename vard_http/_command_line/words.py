"""Rejects the words of a command line that would have no effect."""

import re
from collections.abc import Sequence
from typing import Final

import click
from click.core import ParameterSource

_OPTION: Final = re.compile(r"(--[A-Za-z][\w-]*|-[a-z][a-z0-9-]*|-[A-Z])(=.*)?", re.DOTALL)


def looks_like_option(word: str) -> bool:
    """Returns whether a word has the form of an option, unlike `-5`, `-Xmx1g` or `-----BEGIN`."""
    return bool(_OPTION.fullmatch(word))


def options_of(command: click.Command, ctx: click.Context) -> dict[str, click.Option]:
    """Maps each spelling of the command's options, without its dashes, to the option."""
    return {
        name.lstrip("-"): param
        for param in command.get_params(ctx)
        if isinstance(param, click.Option)
        for name in (*param.opts, *param.secondary_opts)
    }


def check_options(command: click.Command, ctx: click.Context, words: Sequence[str]) -> None:
    """Raises UsageError if an option has two different values, or another option as its value.

    click would drop the first of two values. And with an unset variable, `--to $KEY --dry-run`
    would not be a dry run. An option for a key's VALUE takes any word.
    """
    options = options_of(command, ctx)
    values: dict[click.Option, tuple[bool, str]] = {}
    remaining = list(words)
    while remaining and (word := remaining.pop(0)) != "--":
        if not word.startswith("-"):
            if isinstance(command, click.Group):
                return  # The rest belongs to a subcommand.
            continue
        spelling, equals, value = word.partition("=")
        option = options.get(spelling.lstrip("-"))
        if option is None and (short := options.get(word[1:2])) and not short.is_flag:
            option, spelling, equals, value = short, word[:2], "=", word[2:]  # as in `-oFILE`
        if option is None:
            continue  # The parser reports it.
        if remaining and not (equals or option.is_flag):
            value = remaining.pop(0)
            is_option = value == "--" or (value.startswith("--") and looks_like_option(value))
            if is_option and option.metavar != "VALUE":
                following = value.partition("=")[0]
                raise click.UsageError(f"{spelling} needs a value, but {following} follows it", ctx)
        meaning = (spelling in option.secondary_opts, value)
        if values.setdefault(option, meaning) != meaning and not option.multiple:
            raise click.UsageError(f"{spelling} contradicts an earlier option; give it once", ctx)


def is_given(parameter: str) -> bool:
    """Returns whether the running command has got a parameter on its command line."""
    source = click.get_current_context().get_parameter_source(parameter)
    return source is ParameterSource.COMMANDLINE


def reject_unused(condition: str, *parameters: str) -> None:
    """Raises UsageError if the running command was given one of `parameters`.

    `condition` says when they have no effect, as in "without --watch".
    """
    for param in click.get_current_context().command.params:
        if param.name in parameters and is_given(param.name):
            name = param.opts[0] if isinstance(param, click.Option) else param.name.upper()
            raise click.UsageError(f"{name} has no effect {condition}")
