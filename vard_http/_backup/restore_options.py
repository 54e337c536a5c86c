"""The arguments of `vard-http restore`, which are also the value of --initial-restore."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import click

from vard_http._backup import options
from vard_http._backup.locations.times import parse_time
from vard_http._command_line.json_output import json_option
from vard_http._gocompat.govalues import parse_duration, parse_unsigned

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
        default="0",
        metavar="N",
        help="Add N to the v3 revision, so that it does not go back, and add it again until the"
        " result is well above every revision in the backup location. Needs --mark-compacted.",
    ),
    click.option(
        "--mark-compacted",
        is_flag=True,
        help="Compact at the raised revision, so that watchers read their keys again.",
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
