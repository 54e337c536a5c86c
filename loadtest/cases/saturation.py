"""These cases measure v2 throughput, with one thread of wrk sending requests as fast as it can."""

from __future__ import annotations

import base64
from collections.abc import Callable

import orjson

from loadtest.case import Bench, Case, Row
from loadtest.client import request_ok
from loadtest.results import Cell
from loadtest.servers import Cluster

KEYS = 1000
DEFAULT_VALUE_BYTES = 100
_ROOT_PASSWORD = "benchmark"

Measure = Callable[[Bench, Cluster, str], Cell]


def simple(
    name: str,
    title: str,
    measure: Measure,
    times: float = 1.0,
    p99: float | None = None,
    members: int = 3,
) -> Case:
    """Returns a case with one row, which starts a cluster, writes the keys, and measures once."""

    def run(bench: Bench) -> list[Cell]:
        with bench.cluster(members) as cluster:
            bench.load(cluster.leader(), "bench", KEYS, DEFAULT_VALUE_BYTES)
            return [measure(bench, cluster, name)]

    return Case(name, (Row(name, title, times=times, p99=p99),), run)


def put(connections: int, size: int = DEFAULT_VALUE_BYTES) -> Measure:
    """Returns a measurement of PUTs of `size` bytes to the leader."""

    def measure(bench: Bench, cluster: Cluster, row: str) -> Cell:
        return bench.saturate(row, cluster, "put.lua", KEYS, size, connections=connections)

    return measure


def get(bench: Bench, cluster: Cluster, row: str) -> Cell:
    """Measures GETs that the leader serves from its local store."""
    return bench.saturate(row, cluster, "get.lua", KEYS, connections=64)


def quorum_get(bench: Bench, cluster: Cluster, row: str) -> Cell:
    """Measures linearizable GETs (quorum=true)."""
    return bench.saturate(row, cluster, "get.lua", KEYS, "quorum=true", connections=64)


def half_and_half(bench: Bench, cluster: Cluster, row: str) -> Cell:
    """Measures an even mix of quorum GETs and PUTs, as vard's own benchmark sends."""
    return bench.saturate(row, cluster, "mix.lua", KEYS, DEFAULT_VALUE_BYTES, connections=64)


def put_through_follower(bench: Bench, cluster: Cluster, row: str) -> Cell:
    """Measures PUTs to a follower, which has to forward them."""
    follower = cluster.follower()
    return bench.saturate(
        row, cluster, "put.lua", KEYS, DEFAULT_VALUE_BYTES, connections=64, member=follower
    )


def put_in_directories(bench: Bench, cluster: Cluster, row: str) -> Cell:
    """Measures PUTs of 1 KiB to keys that are three directories deep."""
    return bench.saturate(row, cluster, "put_dirs.lua", KEYS, 1024, connections=64)


def put_with_auth(bench: Bench) -> list[Cell]:
    """Measures the same PUTs on 16 connections, before and after enabling authentication."""
    with bench.cluster() as cluster:
        bench.load(cluster.leader(), "bench", KEYS, DEFAULT_VALUE_BYTES)
        without_auth = put(16)(bench, cluster, "put-16")
        header = _switch_auth_on(cluster)
        _warm_up_password_cache(cluster, header)
        with_auth = bench.saturate(
            "put-auth-16",
            cluster,
            "put.lua",
            KEYS,
            DEFAULT_VALUE_BYTES,
            connections=16,
            headers=[header],
        )
        return [without_auth, with_auth]


def _switch_auth_on(cluster: Cluster) -> str:
    port = cluster.leader().port
    user = {"user": "root", "password": _ROOT_PASSWORD}
    request_ok(port, "PUT", "/v2/auth/users/root", orjson.dumps(user).decode())
    request_ok(port, "PUT", "/v2/auth/enable")
    credentials = base64.b64encode(f"root:{_ROOT_PASSWORD}".encode()).decode()
    return f"Authorization: Basic {credentials}"


def _warm_up_password_cache(cluster: Cluster, header: str) -> None:
    """Sends one request so that the slow first bcrypt check is not measured.

    wrk would count that delay many times, because it corrects for the requests that it could not
    send while it waited.
    """
    port = cluster.leader().port
    name, _, value = header.partition(": ")
    request_ok(port, "GET", "/v2/keys/bench/k0", headers={name: value})


CASES = (
    simple("put-1", "PUT, 1 connection", put(1)),
    simple("put-64", "PUT, 64 connections", put(64), 2.0),
    simple("put-256", "PUT, 256 connections", put(256), 1.8, p99=0.7),
    simple("get-64", "GET, 64 connections", get, 1.6),
    simple("get-quorum-64", "GET quorum=true, 64 connections", quorum_get, 3.5),
    simple("mix-64", "half GET quorum=true, half PUT, 64 connections", half_and_half, 2.0),
    simple("put-follower-64", "PUT through a follower, 64 connections", put_through_follower),
    simple("put-one-node-1", "one member: PUT, 1 connection", put(1), 1.1, members=1),
    simple("put-one-node-64", "one member: PUT, 64 connections", put(64), 1.4, members=1),
    simple("kib-one-node-64", "one member: PUT of 1 KiB, 64", put(64, 1024), 1.2, members=1),
    simple("get-one-node-64", "one member: GET, 64 connections", get, 1.5, members=1),
    simple("put-dirs-64", "PUT of 1 KiB in directories, 64 connections", put_in_directories),
    Case(
        "put-auth",
        (
            Row("put-16", "PUT, 16 connections, auth off"),
            Row("put-auth-16", "PUT, 16 connections, auth on"),
            Row(
                "put-auth-16-own",
                "PUT, 16 connections, our own: auth on / off",
                of="put-auth-16",
                versus="put-16",
            ),
        ),
        put_with_auth,
    ),
)
