"""`vard-http move`: an import that follows, to or from a gateway within this process."""

import argparse
import socket
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from tempfile import TemporaryDirectory
from typing import Final

from vard_http.backup.command import REQUEST_SECONDS, client_of, import_v2, login_of
from vard_http.backup.plan import Plan, Step, StepResult
from vard_http.backup.tree import parents
from vard_http.client import Client, ClientError, OutcomeUnknown, v3
from vard_http.client.sync import wait_for
from vard_http.config import load
from vard_http.net import BoundSocket
from vard_http.server.gateway import parse_prefix, serve
from vard_http.v2.on_v3.layout import Transaction
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.store import StoreError

_FILES_PER_TRANSACTION: Final = 40
"""Files in a transaction. etcd allows 128 conditions: two for each, one for each directory."""


def move(arguments: argparse.Namespace) -> None:
    """Run the command. Raises TransferError, ClientError."""
    is_back = arguments.from_prefix is not None
    if is_back == (arguments.prefix is not None):
        arguments.reject("give --prefix, or --from-prefix for the way back")
    sides = [(arguments.source, "from_"), (arguments.target, "to_")]
    (v2_url, v2_side), (url, side) = reversed(sides) if is_back else sides
    outer = client_of(Client, arguments, v2_url, v2_side, login_of(arguments, v2_side))
    etcd = client_of(v3.AsyncClient, arguments, url, side, login_of(arguments, side))
    following = UpstreamWatcher(
        etcd, parse_prefix(arguments.from_prefix if is_back else arguments.prefix)
    )
    wait_for(following.current_revision())  # a wrong address or password ends the command
    with TemporaryDirectory() as private, ExitStack() as stack:
        # Only this user can reach the socket, so the gateway asks for no name.
        following.requires_auth = lambda: False
        serving, path = AsyncExitStack(), f"{private}/gateway"
        stack.callback(lambda: wait_for(serving.aclose()))
        listening = socket.create_server(path, family=socket.AF_UNIX)
        wait_for(serve(serving, following, load([], {}), [BoundSocket(listening, True, False)]))
        inner = Client([url], timeout=REQUEST_SECONDS, unix_socket=path)
        if is_back:
            import_v2(arguments, inner, outer, follows=True)
        else:
            ahead = partial(_create_files, following, url)
            import_v2(arguments, outer, inner, follows=True, ahead=ahead)


def _create_files(following: UpstreamWatcher, url: str, plan: Plan) -> Iterator[StepResult]:
    """copying.Ahead for the new files without a TTL that wait for no other step."""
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
