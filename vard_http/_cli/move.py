"""`vard-http move`, which copies v2 keys into a v3 store or back.

It starts a private gateway in this process, and runs an import that keeps following the source.
"""

import socket
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from functools import partial
from tempfile import TemporaryDirectory
from typing import Final

import click

from vard_http._api.v2_gateway.layout import Transaction
from vard_http._api.v2_gateway.remote import RemoteUpstream
from vard_http._api.v2_gateway.upstream import UpstreamWatcher
from vard_http._backup import options
from vard_http._backup.options import REQUEST_TIMEOUT_SECONDS, ConnectionOptions
from vard_http._command_line.json_output import json_option
from vard_http._config import load
from vard_http._listener import BoundSocket
from vard_http._migration.execution import StepResult
from vard_http._migration.online import import_v2
from vard_http._migration.plan import Plan, Step
from vard_http._server.gateway import parse_prefix, serve
from vard_http._statemachine.v2 import StoreError
from vard_http.client import Client, OutcomeUnknown, v3
from vard_http.client._tree import parents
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
@options.hidden_option
@options.overwrite_option
@options.connection_options("source_options", "from-")
@options.connection_options("target_options", "to-")
@options.help_option
@json_option
def move(
    *,
    source_url: str,
    target_url: str,
    prefix: str | None,
    from_prefix: str | None,
    hidden: Sequence[str],
    overwrite: bool,
    source_options: ConnectionOptions,
    target_options: ConnectionOptions,
) -> None:
    """Copy v2 keys into an etcd's v3 store, or back, and follow their changes until Ctrl-C."""
    if prefix is not None and from_prefix is None:
        v2_client = source_options.make_client(Client, source_url, source_options.read_login())
        etcd = target_options.make_client(v3.AsyncClient, target_url, target_options.read_login())
        v3_prefix = parse_prefix(prefix)
    elif from_prefix is not None and prefix is None:
        v2_client = target_options.make_client(Client, target_url, target_options.read_login())
        etcd = source_options.make_client(v3.AsyncClient, source_url, source_options.read_login())
        v3_prefix = parse_prefix(from_prefix)
    else:
        raise click.UsageError("give --prefix, or --from-prefix to copy back")
    to_v3 = prefix is not None
    move_keys(v2_client, etcd, v3_prefix, to_v3=to_v3, hidden=hidden, overwrite=overwrite)


def move_keys(
    v2_client: Client,
    etcd: v3.AsyncClient,
    prefix: bytes,
    *,
    to_v3: bool,
    hidden: Sequence[str],
    overwrite: bool,
) -> None:
    """Copies the v2 keys to the keys of `etcd` below `prefix`, or back, until Ctrl-C.

    Raises TransferError and ClientError.
    """
    url = etcd.endpoints[0]
    # Only this user can reach the gateway's socket, so the gateway needs no authentication.
    upstream = UpstreamWatcher(
        RemoteUpstream(etcd, etcd.api.forget_token), prefix, requires_auth=lambda: False
    )
    wait_for(upstream.current_revision())  # fails early on a wrong address or password
    with TemporaryDirectory() as directory, ExitStack() as stack:
        serving = AsyncExitStack()
        path = f"{directory}/gateway"
        stack.callback(lambda: wait_for(serving.aclose()))
        listening = socket.create_server(path, family=socket.AF_UNIX)
        wait_for(serve(serving, upstream, load([], {}), [BoundSocket(listening, True, False)]))
        gateway = Client([url], timeout=REQUEST_TIMEOUT_SECONDS, unix_socket=path)
        copy_keys = partial(
            import_v2,
            hidden=hidden,
            overwrite=overwrite,
            follow=True,
            has_one_history=lambda: upstream.has_one_history,
        )
        if to_v3:
            copy_keys(v2_client, gateway, bulk_writer=partial(_create_files, upstream, url))
        else:
            copy_keys(gateway, v2_client)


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
