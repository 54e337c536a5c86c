"""These groups measure the v2 API: its throughput under wrk, and many watchers of one key."""

import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass

from loadtest import procfs, wrk
from loadtest.case import Bench, Group, Row, Turns
from loadtest.cases.throughput import VALUE_BYTES, Script, saturate
from loadtest.client import FORM, request_ok
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.results import Measurement
from loadtest.watchers import open_watchers

KEYS = 100_000
WATCHERS = 10_000


@dataclass(frozen=True)
class Load:
    """A script in wrk/ that picks random keys, with its argument after their number."""

    name: str
    title: str
    script: str
    argument: object
    connections: int
    through_follower: bool = False


def _throughput_group(
    name: str, *loads: Load, members: int = 3, vard_flags: Sequence[str] = ()
) -> Group:
    def run(bench: Bench, rows: Sequence[str]) -> Turns:
        flags = (*V2_FLAGS, *(vard_flags if bench.is_vard else ()))
        with bench.cluster(members, flags) as cluster:
            wrk.write_keys(cluster.leader().port, KEYS, VALUE_BYTES)
            yield None
            yield from (_saturate(bench, cluster, load) for load in loads if load.name in rows)

    return Group(name, "v2", tuple(Row(load.name, load.title) for load in loads), run)


def _saturate(bench: Bench, cluster: Cluster, load: Load) -> Measurement:
    member = cluster.follower() if load.through_follower else cluster.leader()
    script = Script(load.script, (KEYS, load.argument), load.connections)
    return saturate(bench, load.name, cluster, member, script)


def _watchers(bench: Bench, rows: Sequence[str]) -> Turns:
    """Measures the leader's memory for the watchers of one key, and the time to notify them all."""
    with bench.cluster(flags=V2_FLAGS) as cluster:
        leader = cluster.leader()
        request_ok(leader.port, "PUT", "/v2/keys/watched", "value=0", FORM)
        before_mib = procfs.resident_mib(leader.pid)
        with open_watchers(leader.port, "/v2/keys/watched", WATCHERS) as clients:
            grown_mib = procfs.resident_mib(leader.pid) - before_mib
            with socket.create_connection(("127.0.0.1", leader.port)) as writer:
                sent = _send_put(writer)
                last_arrival = clients.events()[-1]
    values = {"v2-watchers-time": (last_arrival - sent) * 1000, "v2-watchers-memory": grown_mib}
    yield from (bench.measurement(row, values[row]) for row in rows)


def _send_put(connection: socket.socket) -> float:
    """Sends a PUT of the watched key and returns the perf_counter time at which it was sent."""
    body = "value=1"
    request = (
        "PUT /v2/keys/watched HTTP/1.1\r\nHost: 127.0.0.1\r\n"
        f"Content-Type: {FORM['Content-Type']}\r\nContent-Length: {len(body)}\r\n"
        f"Connection: close\r\n\r\n{body}"
    )
    sent = time.perf_counter()
    connection.sendall(request.encode())
    return sent


GROUPS = (
    _throughput_group(
        "v2-cluster",
        Load("v2-get-64", "GET, 64 connections", "get.lua", "", 64),
        Load("v2-get-quorum-64", "GET quorum=true, 64 connections", "get.lua", "?quorum=true", 64),
        Load("v2-put-1", "PUT, 1 connection", "put.lua", VALUE_BYTES, 1),
        Load("v2-put-64", "PUT, 64 connections", "put.lua", VALUE_BYTES, 64),
        Load("v2-put-256", "PUT, 256 connections", "put.lua", VALUE_BYTES, 256),
        Load("v2-put-2000", "PUT, 2,000 connections", "put.lua", VALUE_BYTES, 2000),
        Load(
            "v2-put-follower",
            "PUT through a follower, 64 connections",
            "put.lua",
            VALUE_BYTES,
            64,
            through_follower=True,
        ),
    ),
    _throughput_group(
        "v2-single",
        Load("v2-put-1k", "One member: PUT of 1 KiB of JSON, 64 connections", "put.lua", 1024, 64),
        members=1,
    ),
    _throughput_group(
        "v2-data",
        Load("v2-data-put", "With `--v2-data`: PUT, 64 connections", "put.lua", VALUE_BYTES, 64),
        vard_flags=("--v2-data=v3:/legacy",),
    ),
    Group(
        "v2-watchers",
        "v2",
        (
            Row("v2-watchers-time", "10,000 watchers: time to notify all", "ms"),
            Row("v2-watchers-memory", "10,000 watchers: memory", "MiB"),
        ),
        _watchers,
    ),
)
