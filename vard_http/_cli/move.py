"""`vard-http move`, which copies v2 keys to another server and keeps following their changes.

For the keys in a v3 store, it starts a private gateway in this process.
"""

import socket
from collections.abc import Collection, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property, partial
from tempfile import TemporaryDirectory
from typing import Final

import click

from vard_http._api.v2_gateway.layout import Transaction, is_v2_key
from vard_http._api.v2_gateway.remote import RemoteUpstream
from vard_http._api.v2_gateway.upstream import UpstreamWatcher
from vard_http._backup import options
from vard_http._backup.options import REQUEST_TIMEOUT_SECONDS, ConnectionOptions
from vard_http._command_line.json_output import json_option
from vard_http._config import load
from vard_http._listener import BoundSocket
from vard_http._migration.execution import StepResult
from vard_http._migration.online import move_v2, prepare_v2
from vard_http._migration.options import copy_options
from vard_http._migration.plan import Plan, Step
from vard_http._migration.sides import FULL_ACCESS, Access, Choices, Side
from vard_http._server.gateway import parse_prefix, serve
from vard_http._statemachine.v2 import StoreError
from vard_http.client import Client, OutcomeUnknown, v3
from vard_http.client._tree import hidden_roots, parents
from vard_http.client.runtime.sync import wait_for
from vard_http.client.v3._batches import Batcher, size_of_write

_FILES_PER_TRANSACTION: Final = 40
"""etcd allows 128 compares per transaction. Each file needs two, and each directory one."""


@click.command("move")
@click.option("--from", "source_url", required=True, metavar="URL", help="Client URL to read from.")
@click.option("--to", "target_url", required=True, metavar="URL", help="Client URL to write to.")
@click.option(
    "--prefix",
    metavar="PREFIX",
    help="Copy from v2 to the v3 keys below PREFIX, in the layout that gateways use.",
)
@click.option(
    "--from-prefix", metavar="PREFIX", help="Copy back, from the v3 keys below PREFIX to v2."
)
@copy_options
@options.help_option
@json_option
def move(
    *,
    source_url: str,
    target_url: str,
    prefix: str | None,
    from_prefix: str | None,
    choices: Choices,
    source_options: ConnectionOptions,
    target_options: ConnectionOptions,
) -> None:
    """Copy v2 keys to another server, and follow their changes until Ctrl-C.

    With --prefix, the target is an etcd's v3 store, and with --from-prefix the source is.
    """
    if prefix is not None and from_prefix is not None:
        raise click.UsageError("give --prefix, or --from-prefix to copy back, but not both")
    source = Side.of(source_url, source_options)
    target = Side.of(target_url, target_options)
    with ExitStack() as stack:
        if from_prefix is not None:
            source = stack.enter_context(_private_gateway(source, parse_prefix(from_prefix)))
        if prefix is not None:
            target = stack.enter_context(_private_gateway(target, parse_prefix(prefix)))
        copier = prepare_v2(source, target, choices, follows=True)
        if isinstance(target, _Gateway):
            copier.bulk_writer = partial(_create_files, target.upstream, target.url)
        gateways = [side for side in (source, target) if isinstance(side, _Gateway)]
        copier.has_one_history = lambda: all(each.upstream.has_one_history for each in gateways)
        move_v2(copier)


@dataclass(frozen=True)
class _Gateway(Side):
    """Presents the keys below a prefix of a v3 store as a server of v2."""

    upstream: UpstreamWatcher
    socket_path: str

    @cached_property
    def v2(self) -> Client:
        return Client([self.url], timeout=REQUEST_TIMEOUT_SECONDS, unix_socket=self.socket_path)

    def anonymous_access(self) -> Access:
        return Access() if wait_for(self.upstream.rejects_anonymous_clients()) else FULL_ACCESS

    def find_hidden(self) -> Collection[bytes]:
        keys = (kv.key for kv in wait_for(self.upstream.all_keys()))
        return hidden_roots(key.rstrip(b"/") for key in keys if is_v2_key(key))


@contextmanager
def _private_gateway(side: Side, prefix: bytes) -> Iterator[_Gateway]:
    etcd = side.options.make_client(v3.AsyncClient, side.url, side.login)
    # Only this user can reach the gateway's socket, so the gateway needs no authentication.
    upstream = UpstreamWatcher(RemoteUpstream.of(etcd), prefix, requires_auth=lambda: False)
    wait_for(upstream.current_revision())  # fails early on a wrong address or password
    with TemporaryDirectory() as directory, ExitStack() as stack:
        serving = AsyncExitStack()
        path = f"{directory}/gateway"
        stack.callback(lambda: wait_for(serving.aclose()))
        listening = socket.create_server(path, family=socket.AF_UNIX)
        wait_for(serve(serving, upstream, load([], {}), [BoundSocket(listening, True, False)]))
        yield _Gateway(etcd.endpoints[0], side.options, side.login, upstream, path)


def _create_files(upstream: UpstreamWatcher, url: str, plan: Plan) -> Iterator[StepResult]:
    """Creates new files without a TTL in batches, if no other step must precede them.

    This function is a BulkWriter. The import executes the steps for which it yields no result.
    """
    complex_paths = {step.path for step in plan.steps if not _is_plain_create(step)}
    files = [
        step for step in plan.steps if complex_paths.isdisjoint((step.path, *parents(step.path)))
    ]
    revision = 0

    def commit(steps: Sequence[Step]) -> None:
        nonlocal revision
        revision = 0
        with suppress(StoreError):  # The names are too long for one transaction.
            revision, _ = wait_for(upstream.write(_creation(upstream.prefix, steps).message()))

    batcher = Batcher(
        commit,
        lambda step: size_of_write(step.path, step.entry.value),
        max_writes=_FILES_PER_TRANSACTION,
    )
    for steps, error in batcher.send(files):
        if error is not None and not isinstance(error, v3.Refused):
            yield from (StepResult(step, OutcomeUnknown({url: str(error)})) for step in steps)
            return
        yield from (StepResult(step, None, revision) for step in steps if revision)


def _creation(prefix: bytes, steps: Sequence[Step]) -> Transaction:
    """Returns the transaction that creates files unless something is in their way."""
    transaction = Transaction(prefix)
    for ancestor in {ancestor for step in steps for ancestor in parents(step.path)}:
        transaction.if_absent(ancestor)
    for step in steps:
        transaction.if_absent(step.path)
        transaction.if_no_directory(step.path)
        transaction.put(step.path, step.entry.value or b"")
    return transaction


def _is_plain_create(step: Step) -> bool:
    return step.action == "create" and not step.entry.is_directory and step.entry.ttl is None
