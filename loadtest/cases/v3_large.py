"""These v3 cases measure memory, pauses and restart times with a million keys, and with 4 GiB."""

from __future__ import annotations

import base64
import json  # unlike orjson, it keeps the measured requests byte-identical to earlier runs
import os
import random
import subprocess
import time
from collections import deque
from collections.abc import Iterator
from typing import Any, Final

import grpc

from loadtest import procfs
from loadtest.case import Bench, Case, Row
from loadtest.cases.large import SNAPSHOT_COUNT, restarts
from loadtest.cases.v3 import ToolFailed, h2load
from loadtest.probes import PauseProbe
from loadtest.results import Cell
from vard_http.v3.pb.messages import PutRequest, RangeRequest, RequestOp, TxnRequest
from vard_http.v3.pb.protobuf import Message, encode

MILLION: Final = 1_000_000
LARGE_VALUE: Final = 64 << 10
LARGE_KEYS: Final = (4 << 30) // LARGE_VALUE
QUOTA: Final = ("--quota-backend-bytes", str(8 << 30))

_MAX_TXN_OPERATIONS: Final = 100
_BATCH_BYTES: Final = 1 << 20
_MAX_IN_FLIGHT: Final = 16
_TIMEOUT_SECONDS: Final = 60.0
_ATTEMPTS: Final = 4
"""Requests are retried, because under this load a disk write can outlast the member's timeout."""


class Client:
    """A Client sends gRPC requests to one member, with up to _MAX_IN_FLIGHT of them outstanding."""

    def __init__(self, port: int) -> None:
        self._channel = grpc.insecure_channel(f"127.0.0.1:{port}")
        self._in_flight: deque[tuple[str, Message, Any]] = deque()

    def send(self, method: str, request: Message) -> None:
        """Sends a request without waiting for it. Raises ToolFailed if an earlier one failed."""
        if len(self._in_flight) == _MAX_IN_FLIGHT:
            self._wait_for_oldest()
        self._in_flight.append((method, request, self._begin(method, request)))

    def _begin(self, method: str, request: Message) -> Any:
        call = self._channel.unary_unary(f"/etcdserverpb.KV/{method}")
        return call.future(encode(request), timeout=_TIMEOUT_SECONDS, wait_for_ready=True)

    def finish(self) -> None:
        """Waits for all responses and closes the channel."""
        while self._in_flight:
            self._wait_for_oldest()
        self._channel.close()

    def _wait_for_oldest(self) -> None:
        method, request, call = self._in_flight.popleft()
        for attempts_left in reversed(range(_ATTEMPTS)):
            try:
                call.result()
                return
            except grpc.RpcError as error:
                if not attempts_left:
                    raise ToolFailed(str(error)) from error
                call = self._begin(method, request)


def _key(number: int) -> bytes:
    return b"/k/%010d" % number


def _puts(keys: int, size: int) -> Iterator[TxnRequest]:
    """Yields transactions that put all keys in a scattered order, with incompressible values."""
    puts_per_txn = max(1, min(_MAX_TXN_OPERATIONS, _BATCH_BYTES // size))
    step = 7_368_787  # a prime, so the multiplication permutes the keys
    for first in range(0, keys, puts_per_txn):
        numbers = [number * step % keys for number in range(first, min(keys, first + puts_per_txn))]
        puts = [PutRequest(key=_key(number), value=os.urandom(size)) for number in numbers]
        yield TxnRequest(success=[RequestOp(request_put=put) for put in puts])


def _load(bench: Bench, port: int, keys: int, size: int) -> None:
    client = Client(port)
    written = 0
    for request in _puts(keys, size):
        client.send("Txn", request)
        written += len(request.success)
        bench.show_progress(f"{written:,} of {keys:,} keys")
    client.finish()


def million(bench: Bench) -> list[Cell]:
    """Measures memory, pauses during writes, and restart times with 1,000,000 keys of 100 bytes."""
    keys = bench.scaled(MILLION)
    with bench.cluster() as cluster:
        leader = cluster.leader()
        with bench.track_usage(cluster) as usage:
            _load(bench, leader.port, keys, 100)
        memory = bench.cell(
            "v3-million-memory", max(procfs.peak_mib(m.pid) for m in cluster.members)
        )
        usage.record_in(memory, keys)
        writes = bench.scaled(SNAPSHOT_COUNT * 11 // 10)
        bench.show_progress(f"looking for pauses during {writes:,} writes")
        probe_request = {"key": base64.b64encode(_key(0)).decode(), "serializable": True}
        with PauseProbe(leader.port, "/v3/kv/range", json.dumps(probe_request)) as probe:
            h2load(leader.port, "put", 16, f"-n{writes}")
        if probe.broken:
            raise ToolFailed("the probe's connection broke: its server stood still or ended")
        pause = bench.cell("v3-million-pause", probe.longest_ms)
        pause.extra = {"probe woken late ms": probe.late_ms, "probes": float(probe.responses)}
        return [memory, pause, *restarts(bench, cluster, "v3-million")]


def database(bench: Bench) -> list[Cell]:
    """Measures the peak memory of one member that stores 4 GiB and then serves random reads."""
    keys = bench.scaled(LARGE_KEYS)
    with bench.cluster(1, QUOTA) as cluster:
        (member,) = cluster.members
        with bench.track_usage(cluster) as usage:
            _load(bench, member.port, keys, LARGE_VALUE)
            client = Client(member.port)
            rng = random.Random(1)
            read = 0
            until = time.monotonic() + bench.seconds
            while time.monotonic() < until:
                client.send("Range", RangeRequest(key=_key(rng.randrange(keys))))
                read += 1
            client.finish()
        cell = bench.cell("v3-4gib-memory", procfs.peak_mib(member.pid))
        cell.extra = {"MiB on disk": _mebibytes(str(member.data)), "keys read": float(read)}
        usage.record_in(cell, keys + read)
        return [cell]


def _mebibytes(directory: str) -> float:
    used = subprocess.run(["du", "-sm", directory], capture_output=True, text=True, check=True)
    return float(used.stdout.split()[0])


CASES = (
    Case(
        "v3-million",
        (
            Row("v3-million-memory", "v3, 1,000,000 keys: peak memory", "MiB", False, times=2.0),
            Row("v3-million-pause", "v3, 1,000,000 keys: longest pause", "ms", False, limit=50),
            Row("v3-million-restart", "v3, 1,000,000 keys: restart of a follower", "s", False),
            Row("v3-million-restart-all", "v3, 1,000,000 keys: restart of all members", "s", False),
        ),
        million,
        "v3",
    ),
    Case(
        "v3-4gib",
        (Row("v3-4gib-memory", "v3, 4 GiB served: peak memory", "MiB", False, limit=1024),),
        database,
        "v3",
    ),
)
