"""`vard-http move`: an import that follows, to or from a gateway within this process."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from tempfile import TemporaryDirectory
from typing import Final

from vard_http.backup.online import import_v2
from vard_http.backup.options import REQUEST_TIMEOUT_SECONDS
from vard_http.backup.plan import Plan, Step, StepResult
from vard_http.backup.tree import parents
from vard_http.client import Client, ClientError, OutcomeUnknown, v3
from vard_http.client.sync import wait_for
from vard_http.config import load
from vard_http.net import BoundSocket
from vard_http.server.gateway import serve
from vard_http.v2.on_v3.layout import Transaction
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.store import StoreError

_FILES_PER_TRANSACTION: Final = 40
"""Files in a transaction. etcd allows 128 conditions: two for each, one for each directory."""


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
    following = UpstreamWatcher(etcd, prefix, requires_auth=lambda: False)
    wait_for(following.current_revision())  # a wrong address or password ends the command
    with TemporaryDirectory() as private, ExitStack() as stack:
        serving, path = AsyncExitStack(), f"{private}/gateway"
        stack.callback(lambda: wait_for(serving.aclose()))
        listening = socket.create_server(path, family=socket.AF_UNIX)
        wait_for(serve(serving, following, load([], {}), [BoundSocket(listening, True, False)]))
        gateway = Client([url], timeout=REQUEST_TIMEOUT_SECONDS, unix_socket=path)
        copy_keys = partial(import_v2, hidden=hidden, overwrite=overwrite, follow=True)
        if to_v3:
            copy_keys(v2_client, gateway, bulk_writer=partial(_create_files, following, url))
        else:
            copy_keys(gateway, v2_client)


def _create_files(following: UpstreamWatcher, url: str, plan: Plan) -> Iterator[StepResult]:
    """A BulkWriter for the new files without a TTL that wait for no other step."""
    others = {step.path for step in plan.steps if not _is_plain(step)}
    files = [step for step in plan.steps if others.isdisjoint((step.path, *parents(step.path)))]
    for first in range(0, len(files), _FILES_PER_TRANSACTION):
        steps = files[first : first + _FILES_PER_TRANSACTION]
        try:
            transaction = Transaction(following.prefix)
            for above in {above for step in steps for above in parents(step.path)}:
                transaction.if_absent(above)
            for step in steps:
                transaction.if_absent(step.path)
                transaction.if_no_directory(step.path)
                transaction.put(step.path, step.entry.value or b"")
            revision, _ = wait_for(following.write(transaction.message()))
        except (v3.Refused, StoreError):
            continue  # too large, for one: they are tried one by one
        except ClientError as error:
            yield from (StepResult(step, OutcomeUnknown({url: str(error)})) for step in steps)
            return
        yield from (StepResult(step, None, revision) for step in steps if revision)


def _is_plain(step: Step) -> bool:
    return step.action == "create" and not step.entry.is_directory and step.entry.ttl is None
