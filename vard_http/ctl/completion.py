"""Completion in a shell, by click's own machinery and scripts: commands, flags and keys."""

import contextlib
from dataclasses import replace
from typing import Final

import click
from click.core import ParameterSource
from click.shell_completion import CompletionItem, get_completion_class

from vard_http.client import Client
from vard_http.ctl.console import echo
from vard_http.ctl.contexts import resolve_options
from vard_http.ctl.goflags import GoCommand
from vard_http.ctl.session import Session

COMPLETION_TIMEOUT_SECONDS: Final = 1.0
"""Seconds; nobody waits longer at a prompt."""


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
    kind = get_completion_class(shell)
    assert kind is not None
    echo(kind(ctx.find_root().command, {}, "vardctl", "_VARDCTL_COMPLETE").source(), end="")


def complete_key(
    ctx: click.Context, parameter: click.Parameter, incomplete: str
) -> list[CompletionItem[str]]:
    """The keys that begin with `incomplete`, as far as its last slash.

    Of several arguments only the first is a key. There are none if the cluster that the line or the
    environment names does not answer soon, or a password would have to be asked for.
    """
    name = parameter.name or ""
    by_hand = ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE
    if isinstance(parameter, click.Argument) and by_hand and ctx.params.get(name):
        return []
    found: list[str] = []
    with contextlib.suppress(Exception):  # nobody to tell
        written = resolve_options(ctx.find_root())  # as far as the line is
        if written.username and ":" not in written.username:
            return []
        options = replace(
            written, timeout=COMPLETION_TIMEOUT_SECONDS, total_timeout=COMPLETION_TIMEOUT_SECONDS
        )
        with Session(options).client as client:
            found = _keys(client, "/" + incomplete.lstrip("/"))
            if len(found) == 1 and found[0].endswith("/"):
                # Behind a single match shells put a space, but here the key goes on.
                found = _keys(client, found[0]) or found
    slash = not incomplete or incomplete.startswith("/")
    return [CompletionItem(key if slash else key[1:]) for key in found]


def _keys(client: Client, beginning: str) -> list[str]:
    """What is in the directory of `beginning` and begins with it; directories have a slash."""
    nodes = client.get(beginning.rpartition("/")[0] or "/", sorted=True).node.nodes
    keys = (node.key + "/" * node.dir for node in nodes)
    return [key for key in keys if key.startswith(beginning) and key.isprintable()]
