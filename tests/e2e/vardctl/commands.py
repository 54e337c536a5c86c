"""Lists the commands of both programs from their own tables."""

import pkgutil

import click

from vard_http._cli import main as cli
from vard_http._vardctl import main
from vard_http._vardctl.json_commands import find_command

SERVER_PROGRAM = {name: pkgutil.resolve_name(path) for name, path in cli.SUBCOMMANDS.items()}


def walk(command, name):
    yield name, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for child in command.list_commands(context):
            yield from walk(command.get_command(context, child), f"{name} {child}")


def full_name(words):
    return find_command(click.Context(main.vardctl), words)


def runnable_commands():
    """Returns the names of vardctl's commands, without the groups that only print their help."""
    return {
        full_name(name.split()[1:])
        for name, command in walk(main.vardctl, "vardctl")
        if getattr(command, "invoke_without_command", True)
    }
