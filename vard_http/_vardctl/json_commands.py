"""Says what each command does with `--json`. A command that is not listed here rejects it."""

from collections.abc import Sequence
from typing import Final

import click

from vard_http._vardctl.output.console import CommandError, ExitCode, command_error

WITH_RESULT: Final = frozenset(
    {
        *("get", "set", "mk", "update", "rm", "ls", "mkdir", "setdir", "updatedir", "rmdir"),
        *("watch", "find", "history", "diff", "undo", "dump", "load", "backup", "lock"),
        *("kubernetes changes", "kubernetes undelete"),
        *("cluster-health", "member list", "member add", "standby", "standby status"),
        *("user list", "user get", "role list", "role get", "auth status", "why"),
        *("lease", "lease list", "lease show", "lease grant", "lease keep-alive", "lease revoke"),
        *("alarm", "alarm list", "alarm disarm", "compact", "defragment"),
        *("status", "check", "top", "slow", "watchers", "du", "bench", "context list"),
    }
)
"""These print their result themselves."""

WITHOUT_RESULT: Final = frozenset(
    {
        *("member promote", "member remove", "member update", "import"),
        *(f"standby {verb}" for verb in ("abort", "promote", "verify", "pause", "resume")),
        *(f"user {verb}" for verb in ("add", "remove", "passwd", "grant", "revoke")),
        *(f"role {verb}" for verb in ("add", "remove", "grant", "revoke")),
        *(f"auth {verb}" for verb in ("enable", "disable", "setup", "passwd")),
        *(f"context {verb}" for verb in ("save", "use", "remove")),
    }
)
"""The exit status is all that these have to tell, so an empty object is printed for them."""

_ALTERNATIVES: Final = {
    "tree": "vardctl ls -r --json",
    "lock NAME": "vardctl lock --who --json NAME",
    "exec-watch": "vardctl watch --forever --json",
    "standby takeover": "vardctl standby status --json",
}


def find_command(ctx: click.Context, words: Sequence[str]) -> str | None:
    """Returns the full name of the command in `words`, or None if it does not exist.

    All spellings of a command have the same name.
    """
    command = ctx.command
    names = []
    for word in words:
        if isinstance(command, click.Group) and not word.startswith("-"):
            if (subcommand := command.get_command(ctx, word)) is None:
                return None
            command = subcommand
            names.append(str(command.name))
    return " ".join(names)


def no_json(name: str) -> CommandError:
    """Returns the error for a command that cannot keep the promise of `--json`."""
    reason = f"`vardctl {name}` prints no JSON, so it was not run: leave out --json"
    if name in _ALTERNATIVES:
        reason += f", or see `{_ALTERNATIVES[name]}`"
    return command_error(ExitCode.BAD_ARGUMENTS, reason)
