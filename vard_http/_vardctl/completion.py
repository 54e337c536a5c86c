"""Completes commands, flags and keys in a shell."""

import contextlib
from dataclasses import replace
from typing import Final

import click
from click.core import ParameterSource

from vard_http._vardctl.apis.backends import keyspace_of
from vard_http._vardctl.contexts import resolve_options
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.output.console import echo
from vard_http._vardctl.session import Session

COMPLETION_TIMEOUT_SECONDS: Final = 1.0
"""Keeps an unreachable cluster from blocking the user's prompt."""


@click.command(cls=GoCommand)
@click.argument("shell", type=click.Choice(("bash", "zsh", "fish")))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print a script that completes commands, flags and keys in a shell.

    \b
    bash:  source <(vardctl completion bash)      in ~/.bashrc
    zsh:   source <(vardctl completion zsh)       in ~/.zshrc, after compinit
    fish:  vardctl completion fish | source       in ~/.config/fish/config.fish
    """
    from click.shell_completion import get_completion_class  # Other commands do not need these.

    from vard_http._vardctl.shells import install_completers

    install_completers()
    completion_class = get_completion_class(shell)
    assert completion_class is not None
    echo(
        completion_class(ctx.find_root().command, {}, "vardctl", "_VARDCTL_COMPLETE").source(),
        end="",
    )


def complete_key(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Returns the keys that start with `incomplete`, up to the next path segment.

    Only the first positional argument is a key. The result is empty if the cluster does not respond
    in time, or if the user would have to be prompted for a password.
    """
    name = parameter.name or ""
    on_command_line = ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE
    if isinstance(parameter, click.Argument) and on_command_line and ctx.params.get(name):
        return []
    keys: list[str] = []
    with contextlib.suppress(Exception):  # a message would garble the user's command line
        options = resolve_options(ctx.find_root())
        if options.username and ":" not in options.username and not options.password:
            return []
        options = replace(
            options, timeout=COMPLETION_TIMEOUT_SECONDS, total_timeout=COMPLETION_TIMEOUT_SECONDS
        )
        with contextlib.closing(Session(options)) as session:
            keyspace = keyspace_of(session)
            keys = keyspace.complete(incomplete)
            if len(keys) == 1 and keys[0].endswith("/"):
                # Shells add a space after a single match, so offer the directory's contents.
                keys = keyspace.complete(keys[0]) or keys
    return [key for key in keys if key.isprintable()]
