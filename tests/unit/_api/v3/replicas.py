"""Creates replicas whose v3 rows are in real storage, and proposes requests to them."""

import random
import time
from typing import Any

from tests.harness.in_process.replicas import (
    SLOW_ELECTIONS,
    FixedTimeoutSettings,
    InMemoryTransport,
    Network,
)
from vard_http._protobuf.messages import PutRequest
from vard_http._protobuf.protobuf import Message
from vard_http._replica import ServerReplica, await_callback
from vard_http._replica.clock import Clock
from vard_http._replica.start import resume
from vard_http._statemachine import ApplierCommand
from vard_http._statemachine.mvcc.log.commands import (
    AUTH_AND_ALARM_REQUESTS,
    KIND_ACCESS,
    KIND_V3,
    encode_command,
    encode_user_command,
)
from vard_http._storage import Storage


def stored_replica(
    storage: Storage, network: Network | None = None, clock: Clock = time
) -> ServerReplica:
    """Returns a replica that is recovered from `storage` as in a real process, but not started."""
    network = network or Network()
    me = storage.identity.node_id
    settings = FixedTimeoutSettings(
        name=f"node{me}",
        client_urls=(f"http://127.0.0.1:{2378 + me}",),
        snapshot_count=100_000,
        election_timeout=SLOW_ELECTIONS.election_timeout / 1000,
    )
    transport = InMemoryTransport(network, me)
    replica = resume(
        settings, SLOW_ELECTIONS, storage, storage.recover(), transport, random.Random(me), clock
    )
    network.replicas[me] = replica
    return replica


def command_of(request: Message) -> ApplierCommand:
    """Returns the log command for `request`."""
    body = encode_command(request, time.time_ns(), "test")
    if type(request) in AUTH_AND_ALARM_REQUESTS:
        return ApplierCommand(KIND_ACCESS, encode_user_command("", body))
    return ApplierCommand(KIND_V3, body)


async def write(replica: ServerReplica, request: Message) -> Any:
    """Proposes `request` and returns its response. Raises StatusError."""
    return await await_callback(lambda done: replica.proposals.propose(command_of(request), done))


async def put(replica: ServerReplica, key: bytes, value: bytes = b"v", lease: int = 0) -> int:
    """Sets a key and returns the new revision."""
    return (await write(replica, PutRequest(key=key, value=value, lease=lease))).header.revision


def keys_of(replica: ServerReplica) -> list[bytes]:
    """Returns all live keys in order."""
    return [item.key for item in replica.v3.store.revisions.live_in_range(b"\0", b"\0")]
