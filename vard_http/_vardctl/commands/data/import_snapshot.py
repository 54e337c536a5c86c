"""`vardctl import`, which loads an etcd 0.4 snapshot as etcdctl 2 did."""

import posixpath
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from vard_http._util.escapes import one_line
from vard_http._vardctl.api import reject_api_flag
from vard_http._vardctl.goflags import GO_INT, GoCommand
from vard_http._vardctl.options import no_arguments
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    from_client_error,
)
from vard_http._vardctl.session import V3, Session, pass_session
from vard_http.client import Client, ClientError, NotFile

if TYPE_CHECKING:
    from vard_http._backup.etcd.migration import MigratedDirectory, MigratedKey

_MIN_TTL_SECONDS: Final = 300
"""A node that would expire sooner gets this TTL, so that it outlives the import."""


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
    reject_api_flag("the snapshot has v2 keys", V3)
    if not snap:
        echo("no snapshot file provided (use --snap)")
        raise CommandError(ExitCode.BAD_ARGUMENTS)
    directories, keys = _read_snapshot(Path(snap), hidden)
    echo(f"starting to import snapshot {snap} with {clients} clients")
    for directory in directories:
        _copy_directory(session.cluster, directory)
    with ThreadPoolExecutor(max(clients, 1)) as pool:
        # The first failure, or Ctrl-C, cancels the copies that have not started.
        list(pool.map(partial(_copy_key, session.cluster), keys))
    _keep_order_of_queues(session.cluster, keys)
    echo(f"finished importing {len(keys)} keys")


def _read_snapshot(
    file: Path, hidden: Sequence[str]
) -> tuple[list[MigratedDirectory], list[MigratedKey]]:
    from vard_http._backup import TransferError
    from vard_http._backup.etcd import migration  # imports the whole server

    try:
        nodes = migration.read_nodes(file, hidden, time.time_ns())
    except OSError as error:
        echo(f"cannot read snapshot file {file}")
        raise CommandError(ExitCode.BAD_ARGUMENTS, error.strerror) from error
    except TransferError as error:
        raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
    directories = [node for node in nodes if isinstance(node, migration.MigratedDirectory)]
    return directories, [node for node in nodes if isinstance(node, migration.MigratedKey)]


def _copy_directory(client: Client, directory: MigratedDirectory) -> None:
    ttl = _extended_ttl(directory.path, directory.ttl)
    with _command_errors():
        try:
            client.make_directory(directory.path, ttl=ttl)
        except NotFile:  # The directory exists.
            client.make_directory(directory.path, ttl=ttl, prev_exist=True)


def _copy_key(client: Client, key: MigratedKey) -> None:
    echo_error(f"copying key: {one_line(key.path)}")
    with _command_errors():
        client.set(key.path, key.value, ttl=_extended_ttl(key.path, key.ttl))


def _extended_ttl(path: str, ttl: int | None) -> int | None:
    if ttl is None or ttl >= _MIN_TTL_SECONDS:
        return ttl
    echo_error(f"extending key {one_line(path)}'s ttl to {_MIN_TTL_SECONDS} seconds")
    return _MIN_TTL_SECONDS


def _keep_order_of_queues(client: Client, keys: Sequence[MigratedKey]) -> None:
    """Makes new in-order keys sort after the imported ones, or raises CommandError."""
    from vard_http._api.v2_gateway.layout import in_order_number
    from vard_http._migration.queues import raise_next_name
    from vard_http._util.formatting import summarize_paths

    numbers = {key: in_order_number(key.path.encode()) for key in keys}
    highest = max(numbers.values(), default=0)
    with _command_errors():
        reached = highest and raise_next_name(client, highest)
    # A name with leading zeros sorts before a short one at any index.
    unordered = (key for key in keys if key.has_short_name or numbers[key] > reached)
    if ahead := {posixpath.dirname(key.path).encode() for key in unordered}:
        reason = (
            f"all keys are imported, but new in-order keys in {summarize_paths(sorted(ahead))}"
            " would sort before them. Let the consumers empty these queues before the producers"
            " start"
        )
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)


@contextmanager
def _command_errors() -> Iterator[None]:
    try:
        yield
    except ClientError as error:
        raise from_client_error(error, unavailable_status=ExitCode.SERVER_ERROR) from error
    except ValueError as error:  # a name such as ".."
        raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
