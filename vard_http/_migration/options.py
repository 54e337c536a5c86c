"""The click options that `import --from --to` and `move` share."""

import functools
from collections.abc import Sequence
from typing import Any

import click

from vard_http._backup.options import CommandFunction, connection_options
from vard_http._migration.sides import Choices
from vard_http._statemachine.bump import DEFAULT_BUMP, MAX_COUNTER


def copy_options(function: CommandFunction) -> CommandFunction:
    """Adds the options, and passes them as `choices`, `source_options` and `target_options`."""

    @click.option(
        "--hidden",
        multiple=True,
        metavar="PATH",
        help="Also copy this hidden v2 node (its name begins with _), which etcd may be unable to"
        " list. May be repeated.",
    )
    @click.option("--overwrite", is_flag=True, help="Overwrite keys that differ in the target.")
    @click.option(
        "--leave-out",
        multiple=True,
        type=click.Choice(["auth", "bytes", "deletions", "hidden", "v3"]),
        help="Accept a copy without the source's authentication, its v2 bytes that are not UTF-8,"
        " its deletions (for `import`: the target may have more), its unlisted hidden nodes, or its"
        " v3 keys. May be repeated.",
    )
    @click.option(
        "--bump-revision",
        "bump",
        type=click.IntRange(0, MAX_COUNTER),
        default=DEFAULT_BUMP,
        metavar="N",
        help="In a vard_http target, raise v2's index and v3's revision to the source's plus N, so"
        " that they do not go back. 0 leaves them (default: a billion).",
    )
    @connection_options("source_options", "from-")
    @connection_options("target_options", "to-")
    @functools.wraps(function)
    def with_choices(
        hidden: Sequence[str], overwrite: bool, leave_out: Sequence[str], bump: int, **others: Any
    ) -> None:
        function(**others, choices=Choices(hidden, overwrite, leave_out, bump))

    return with_choices
