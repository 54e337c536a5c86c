"""`vardctl import`, which loads an etcd 0.4 snapshot as etcdctl 2 did."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from vard_http._programs.ctl.goflags import GO_INT, GoCommand
from vard_http._programs.ctl.options import no_arguments
from vard_http._programs.ctl.output.console import (
    CommandError,
    ExitCode,
    echo,
    echo_error,
    from_client_error,
)
from vard_http._programs.ctl.session import Session, pass_session
from vard_http.client import Client, ClientError

if TYPE_CHECKING:
    from vard_http._features.backup.etcd.migration import MigratedKey

_MIN_TTL_SECONDS: Final = 300
"""A key that would expire sooner gets this TTL, so that it outlives the import."""


@click.command("import", cls=GoCommand)
@click.option(
    "--snap", type=click.Path(), metavar="FILE", default="", help="The etcd 0.4 snapshot."
)
@click.option(
    "--hidden", metavar="KEY", multiple=True, help="Also import this hidden key. May be repeated."
)
@click.option(
    "-c",
    "clients",
    type=GO_INT,
    metavar="COUNT",
    default=10,
    help="Number of keys to copy concurrently.",
)
@no_arguments
@pass_session
def import_snapshot(session: Session, snap: str, hidden: Sequence[str], clients: int) -> None:
    """Copy the keys of an etcd 0.4 snapshot into a cluster.

    FILE is the response of http://HOST:4001/v2/migration/snapshot. Existing keys are overwritten.
    To move from etcd 2 or 3, use `vard-http import`.
    """
    if not snap:
        echo("no snapshot file provided (use --snap)")
        raise CommandError(ExitCode.BAD_ARGUMENTS)
    keys = _read_snapshot(Path(snap), hidden)
    echo(f"starting to import snapshot {snap} with {clients} clients")
    with ThreadPoolExecutor(max(clients, 1)) as pool:
        # The first failure, or Ctrl-C, cancels the copies that have not started.
        list(pool.map(partial(_copy_key, session.cluster), keys))
    echo(f"finished importing {len(keys)} keys")


def _read_snapshot(file: Path, hidden: Sequence[str]) -> "list[MigratedKey]":
    from vard_http._features.backup import TransferError
    from vard_http._features.backup.etcd.migration import read_migration  # imports the whole server

    try:
        return read_migration(file, hidden, time.time_ns())
    except OSError as error:
        echo(f"cannot read snapshot file {file}")
        raise CommandError(ExitCode.BAD_ARGUMENTS, error.strerror) from error
    except TransferError as error:
        raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error


def _copy_key(client: Client, key: "MigratedKey") -> None:
    echo_error(f"copying key: {key.path}")
    ttl = key.ttl
    if ttl is not None and ttl < _MIN_TTL_SECONDS:
        ttl = _MIN_TTL_SECONDS
        echo_error(f"extending key {key.path}'s ttl to {ttl} seconds")
    try:
        client.set(key.path, key.value, ttl=ttl)
    except ClientError as error:
        raise from_client_error(error, unavailable_status=ExitCode.SERVER_ERROR) from error
    except ValueError as error:  # a name such as ".."
        raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
