"""Members in one event loop whose v3 rows are in real storage, and requests to them."""

from __future__ import annotations

import random
import time
from typing import Any

from tests.unit.replica.support import CALM, Network, Settled, Wire
from vard_http.replica import ServerReplica, outcome_of
from vard_http.replica.settings import Clock
from vard_http.replica.start import resume
from vard_http.statemachine import PartCommand
from vard_http.storage import Storage
from vard_http.v3.mvcc.commands import ABOUT_USERS, ACCESS, KIND, encode_command, encode_for
from vard_http.v3.pb.messages import PutRequest
from vard_http.v3.pb.protobuf import Message


def stored_node(
    storage: Storage, network: Network | None = None, clock: Clock = time
) -> ServerReplica:
    """A member as a process would start it from `storage`; not yet started."""
    network, me = network or Network(), storage.identity.node_id
    settings = Settled(
        name=f"node{me}",
        client_urls=(f"http://127.0.0.1:{2378 + me}",),
        snapshot_count=100_000,
        election_timeout=CALM.election_timeout / 1000,
    )
    wire = Wire(network, me)
    node = resume(settings, CALM, storage, storage.recover(), wire, random.Random(me), clock)
    network.nodes[me] = node
    return node


def command_of(request: Message) -> PartCommand:
    body = encode_command(request, time.time_ns(), "test")
    if type(request) in ABOUT_USERS:
        return PartCommand(ACCESS, encode_for("", body))
    return PartCommand(KIND, body)


async def write(node: ServerReplica, request: Message) -> Any:
    """The response to `request`. Raises StatusError."""
    return await outcome_of(lambda done: node.propose(command_of(request), done))


async def put(node: ServerReplica, key: bytes, value: bytes = b"v", lease: int = 0) -> int:
    """Set a key; its revision."""
    return (await write(node, PutRequest(key=key, value=value, lease=lease))).header.revision


def keys_of(node: ServerReplica) -> list[bytes]:
    return [item.key for item in node.v3.store.revisions.living_between(b"\0", b"\0")]
