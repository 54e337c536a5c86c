"""Members in one event loop whose v3 rows are in real storage, and requests to them."""

from __future__ import annotations

import random
import time
from typing import Any

from tests.unit.replica.support import (
    SLOW_ELECTIONS,
    FixedTimeoutSettings,
    InMemoryTransport,
    Network,
)
from vard_http.replica import ServerReplica, await_callback
from vard_http.replica.clock import Clock
from vard_http.replica.start import resume
from vard_http.statemachine import ApplierCommand
from vard_http.storage import Storage
from vard_http.v3.mvcc.commands import (
    AUTH_AND_ALARM_REQUESTS,
    KIND_ACCESS,
    KIND_V3,
    encode_command,
    encode_user_command,
)
from vard_http.v3.pb.messages import PutRequest
from vard_http.v3.pb.protobuf import Message


def stored_replica(
    storage: Storage, network: Network | None = None, clock: Clock = time
) -> ServerReplica:
    """A member as a process would start it from `storage`; not yet started."""
    network, me = network or Network(), storage.identity.node_id
    settings = FixedTimeoutSettings(
        name=f"node{me}",
        client_urls=(f"http://127.0.0.1:{2378 + me}",),
        snapshot_count=100_000,
        election_timeout=SLOW_ELECTIONS.election_timeout / 1000,
    )
    wire = InMemoryTransport(network, me)
    node = resume(
        settings, SLOW_ELECTIONS, storage, storage.recover(), wire, random.Random(me), clock
    )
    network.replicas[me] = node
    return node


def command_of(request: Message) -> ApplierCommand:
    body = encode_command(request, time.time_ns(), "test")
    if type(request) in AUTH_AND_ALARM_REQUESTS:
        return ApplierCommand(KIND_ACCESS, encode_user_command("", body))
    return ApplierCommand(KIND_V3, body)


async def write(node: ServerReplica, request: Message) -> Any:
    """The response to `request`. Raises StatusError."""
    return await await_callback(lambda done: node.propose(command_of(request), done))


async def put(node: ServerReplica, key: bytes, value: bytes = b"v", lease: int = 0) -> int:
    """Set a key; its revision."""
    return (await write(node, PutRequest(key=key, value=value, lease=lease))).header.revision


def keys_of(node: ServerReplica) -> list[bytes]:
    return [item.key for item in node.v3.store.revisions.live_in_range(b"\0", b"\0")]
