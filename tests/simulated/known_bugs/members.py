"""Runs a single in-process member and sends requests to it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tests.harness.in_process.replicas import (
    make_replica,
    new_storage,
    propose,
    put,
    wait_until_ready,
)
from vard_http._replica import ServerReplica
from vard_http._statemachine.v2 import Event
from vard_http._storage import exists, open_storage


async def send_raw(port: int, data: bytes) -> bytes:
    """Sends bytes and reads until the member closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    response = await reader.read()
    writer.close()
    return response


GET = b"GET /v2/keys/%b HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


@asynccontextmanager
async def single_member(
    directory: Path, snapshot_count: int = 100_000
) -> AsyncIterator[ServerReplica]:
    """Runs a one-member cluster in `directory`, which may be new or hold existing data."""
    storage = open_storage(directory, None) if exists(directory) else new_storage(directory)
    node = make_replica(storage, snapshot_count=snapshot_count, catch_up_entries=5)
    node.start()
    await wait_until_ready(node)
    try:
        yield node
    finally:
        await node.stop()


async def write(node: ServerReplica, count: int, first: int = 0) -> dict[bytes, bytes]:
    """Performs `count` acknowledged writes in sequence, and returns them."""
    written = {}
    for number in range(first, first + count):
        name = b"%d" % number
        value = b"value %d" % number
        assert isinstance(await propose(node, put(value, b"/1/w/" + name)), Event)
        written[name] = value
    return written
