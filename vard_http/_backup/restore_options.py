"""The arguments of `vard-http restore`, which are also the value of --initial-restore."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import click

from vard_http._backup import options
from vard_http._backup.locations.times import parse_time
from vard_http._command_line.json_output import json_option
from vard_http._gocompat.govalues import parse_duration, parse_unsigned
from vard_http._statemachine.bump import DEFAULT_BUMP

_OPTIONS: Final = (
    click.argument("file"),
    click.option(
        "--to-revision",
        type=click.IntRange(min=1),
        metavar="N",
        help="Restore the last state with v3 revision N.",
    ),
    click.option(
        "--to-time",
        type=parse_time,
        metavar="TIME",
        help="Restore the state at TIME, such as 2026-03-01T14:30:00Z, 9:30 or 10m (ago)."
        " Without a zone, it is local.",
    ),
    options.identity_option,
    options.cluster_option,
    click.option(
        "--config-file",
        type=options.parse_path,
        metavar="FILE",
        help="The member's settings, which give the next five options. Beside it, --data-dir and"
        " --initial-cluster are allowed.",
    ),
    click.option(
        "--data-dir",
        type=options.parse_path,
        metavar="DIR",
        help="Data directory to create. It may exist if it is empty (default: NAME.vard).",
    ),
    options.name_option,
    options.initial_cluster_option,
    options.initial_cluster_token_option,
    click.option(
        "--initial-advertise-peer-urls",
        "peer_urls",
        default="",
        metavar="URL,...",
        help="Peer URLs of this member (default: those in --initial-cluster).",
    ),
    click.option(
        "--bump-revision",
        "bump",
        type=parse_unsigned,
        default=str(DEFAULT_BUMP),
        metavar="N",
        help="Add N to v3's revision and to v2's index, so that they do not go back. From a billion"
        " on, the new cluster raises them further by its clock. 0 restores the exact state"
        " (default: a billion, but 0 for `snapshot restore`).",
    ),
    click.option(
        "--mark-compacted",
        is_flag=True,
        default=None,
        help="No effect: a raised revision is always compacted, so that watchers read again.",
    ),
    click.option(
        "--discard-v2", is_flag=True, help="Accept a snapshot from which v2's data was withheld."
    ),
    click.option(
        "--skip-hash-check", is_flag=True, help="Accept a snapshot of etcd whose checksum is wrong."
    ),
    click.option("--wal-dir", metavar="DIR", help="No effect: the log is in the data directory."),
    options.ignored_option("--initial-memory-map-size", type=parse_unsigned, metavar="BYTES"),
    options.ignored_option("--timeout", type=parse_duration, metavar="DURATION"),
    options.ignored_option("-w", "--write-out", metavar="FORMAT"),
    options.help_option,
    json_option,
)


def restore_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the arguments to a click command."""
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def parse_restore_arguments(arguments: Sequence[str]) -> dict[str, Any]:
    """Returns the values by their parameters' names. Raises ClickException, or Exit for --help."""
    command = click.command("restore", options.GoFlagsCommand)(restore_options(lambda: None))
    return command.make_context("restore", list(arguments)).params
