"""Counts the function calls and SQL statements of one member for fixed requests."""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Final, NamedTuple
from unittest.mock import patch

import hpack

from tests.harness.wire import FORM, request_bytes
from tests.unit.httpapi.support import Client, make_service, running_replica
from tests.unit.replica.support import until
from tests.unit.statemachine.mvcc.support import swap
from tests.unit.v3.support import Client as V3Client
from tests.unit.v3.support import headers, message, server_of
from vard_http.httpapi.handler import ClientHandler
from vard_http.net import RequestHandler
from vard_http.net.http2_frames import DATA, END_HEADERS, END_STREAM, HEADERS, WINDOW_UPDATE, frame
from vard_http.pb.messages import Compare, PutRequest, RangeRequest
from vard_http.pb.protobuf import Message
from vard_http.raft import Settings
from vard_http.replica import ServerReplica
from vard_http.storage import Storage

BUDGET: Final = Path(__file__).with_name("budget.json")
REQUESTS: Final = 1280
RARE_HEARTBEATS: Final = Settings(heartbeat_interval=1000, election_timeout=10_000)


class Script(NamedTuple):
    """Sends `request` on each of `connections` connections concurrently, in rounds."""

    connections: int
    request: Callable[[int], bytes]


def _put(number: int) -> bytes:
    body = b"value=%0100d" % number
    return request_bytes("PUT", f"/v2/keys/k{number}", {"Content-Type": FORM}, body)


def _get(number: int) -> bytes:
    return request_bytes("GET", f"/v2/keys/k{number}")


def _quorum_get(number: int) -> bytes:
    return request_bytes("GET", f"/v2/keys/k{number}?quorum=true")


SCRIPTS: Final = {
    "PUT, 1 connection": Script(1, _put),
    "PUT, 64 connections": Script(64, _put),
    "GET, 64 connections": Script(64, _get),
    "GET quorum=true, 64 connections": Script(64, _quorum_get),
}


V3_SCRIPTS: Final[dict[str, tuple[str, Message]]] = {
    "gRPC Put, 64 at once": ("Put", PutRequest(key=b"k", value=bytes(100))),
    "gRPC Range, 64 at once": ("Range", RangeRequest(key=b"k", serializable=True)),
    "gRPC Txn, 64 at once": ("Txn", swap(b"k", bytes(100), Compare(key=b"none"), reads=True)),
}
"""Each call has a different grpc-timeout, as a real client's calls do."""


class Counts(NamedTuple):
    """Holds the Python and C function calls and the SQL statements per request."""

    calls: float
    statements: float


async def count_v2(requests: int = REQUESTS) -> dict[str, Counts]:
    """Returns the counts of every v2 script, by its name."""
    async with running_replica(RARE_HEARTBEATS) as replica:
        handler = ClientHandler(make_service(replica))
        return {
            name: await _count(replica, handler, script, requests)
            for name, script in SCRIPTS.items()
        }


async def count_all() -> dict[str, Counts]:
    """Returns the counts of every script, by its name."""
    counts = await count_v2()
    async with running_replica(RARE_HEARTBEATS) as replica:
        for name, script in V3_SCRIPTS.items():
            async with server_of(replica) as server:
                counts[name] = await _count_v3(V3Client(server=server), *script)
    return counts


async def _count(
    replica: ServerReplica, handler: RequestHandler, script: Script, requests: int
) -> Counts:
    clients = [Client(handler) for _ in range(script.connections)]
    # The first round fills the caches, as the first requests of a client do.
    await _run_round(clients, script)
    rounds = []
    for _ in range(requests // script.connections):
        with _counted_statements(replica.storage) as sql, _counted_calls() as calls:
            await _run_round(clients, script)
        rounds.append((calls[0] / script.connections, sql[0] / script.connections))
    # The minimum leaves out timers, whose number depends on the machine's load.
    return Counts(*(round(min(each), 3) for each in zip(*rounds, strict=True)))


async def _count_v3(client: V3Client, method: str, request: Message) -> Counts:
    encoder = hpack.Encoder()
    body = message(request)
    calls = []
    for number in range(REQUESTS + 64):
        timeout = (b"grpc-timeout", b"%du" % (5_000_000 - number))
        block = encoder.encode([*headers(f"KV/{method}"), timeout])
        stream = 2 * number + 1
        calls.append(frame(HEADERS, END_HEADERS, stream, block))
        calls.append(frame(DATA, END_STREAM, stream, body))
    client.send(frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4, "big")))

    async def run_round(first: int) -> None:
        # A round is 64 calls, and each call is two frames.
        client.send(*calls[2 * first : 2 * first + 128])
        await until(lambda: client.grpc.http2.output.completed_responses == first + 64)

    await run_round(0)
    # On a busy machine the calls of a round would be split over several iterations of the event
    # loop.
    with patch("vard_http.net.http2_connection.BURST_SECONDS", 60.0), _counted_calls() as counted:
        for first in range(64, REQUESTS + 64, 64):
            await run_round(first)
    client.close()
    return Counts(round(counted[0] / REQUESTS, 1), 0.0)


async def _run_round(clients: list[Client], script: Script) -> None:
    for number, client in enumerate(clients):
        client.send(script.request(number))
    await until(lambda: all(client.transport.written for client in clients))
    for client in clients:
        assert client.transport.take().startswith(b"HTTP/1.1 20")


@contextmanager
def _counted_calls() -> Iterator[list[int]]:
    """Counts the calls made by the package's code, including callbacks into it."""
    counted = [0]

    def count_one(frame: FrameType, event: str, argument: object) -> None:
        if event in ("call", "c_call") and frame.f_globals.get("__name__", "").startswith("vard_"):
            counted[0] += 1

    sys.setprofile(count_one)
    try:
        yield counted
    finally:
        sys.setprofile(None)


@contextmanager
def _counted_statements(storage: Storage) -> Iterator[list[int]]:
    """Counts SQL statements. The trace is set on the storage thread, as another could deadlock."""
    counted = [0]
    trace = storage._database._connection.set_trace_callback

    def count_one(statement: str) -> None:
        counted[0] += 1

    def set_trace(callback: Callable[[str], None] | None) -> None:
        done = threading.Event()
        storage.worker.run(lambda: trace(callback), lambda _: done.set())
        done.wait()

    set_trace(count_one)
    try:
        yield counted
    finally:
        set_trace(None)


def read_budget() -> dict[str, Counts]:
    """Returns the recorded counts."""
    return {name: Counts(*counts) for name, counts in json.loads(BUDGET.read_text()).items()}


def record(counts: dict[str, Counts]) -> None:
    """Writes `counts` to budget.json."""
    BUDGET.write_text(json.dumps(counts, indent=4) + "\n")
