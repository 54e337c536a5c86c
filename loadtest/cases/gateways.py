"""These cases compare the v2 API on top of v3 keys with etcd's native v2 API.

One measures `vard-http gateway` in front of etcd, the other members that run with --v2-data.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from loadtest.case import Bench, Case, Row
from loadtest.cases.saturation import DEFAULT_VALUE_BYTES, KEYS
from loadtest.results import Cell
from loadtest.servers import START_SECONDS, Cluster, Member

PREFIX = "/legacy"

LOADS: dict[str, tuple[str, tuple[str, tuple[object, ...], int]]] = {
    "put-1": ("PUT, 1 connection", ("put.lua", (KEYS, DEFAULT_VALUE_BYTES), 1)),
    "put-64": ("PUT, 64 connections", ("put.lua", (KEYS, DEFAULT_VALUE_BYTES), 64)),
    "get-64": ("GET, 64 connections", ("get.lua", (KEYS,), 64)),
    "get-quorum-64": (
        "GET quorum=true, 64 connections",
        ("get.lua", (KEYS, "quorum=true"), 64),
    ),
}
"""Each load has a title, and the script, arguments and connection count for wrk."""


class Gateway(Member):
    """A Gateway runs `vard-http gateway` in front of a cluster, whose CPU time then includes it."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__("vard", "gateway", cluster.directory)
        self._endpoints = ",".join(f"http://{host}:{port}" for host, port in cluster.addresses)

    def _command(self, _: str) -> list[str]:
        flags = {
            "endpoints": self._endpoints,
            "prefix": PREFIX,
            "listen-client-urls": f"http://127.0.0.1:{self.port}",
            "advertise-client-urls": f"http://127.0.0.1:{self.port}",
        }
        command = [sys.executable, "-m", "vard_http", "gateway"]
        return [*command, *(f"--{name}={value}" for name, value in flags.items())]


def through_gateway(bench: Bench) -> list[Cell]:
    """Measures an etcd cluster through our gateway, or on etcd's side by its own v2 API."""
    with Cluster("etcd", 3, bench.data) as cluster:
        target = cluster.leader()
        if bench.side == "vard":
            target = Gateway(cluster)
            cluster.members.append(target)
            target.start("")
            target.wait(target.healthy, START_SECONDS)
        return _measure_loads(bench, cluster, target, "gateway")


def same_keys(bench: Bench) -> list[Cell]:
    """Measures members that store the v2 keys in the v3 store."""
    flags = [f"--v2-data=v3:{PREFIX}"] if bench.side == "vard" else []
    with bench.cluster(flags=flags) as cluster:
        return _measure_loads(bench, cluster, cluster.leader(), "v2-data")


def _measure_loads(bench: Bench, cluster: Cluster, target: Member, name: str) -> list[Cell]:
    bench.load(target, "bench", KEYS, DEFAULT_VALUE_BYTES)
    return [
        bench.saturate(
            f"{name}-{load}", cluster, script, *arguments, connections=connections, member=target
        )
        for load, (_, (script, arguments, connections)) in LOADS.items()
    ]


def _case(name: str, where: str, run: Callable[[Bench], list[Cell]]) -> Case:
    rows = tuple(Row(f"{name}-{load}", f"{title}, {where}") for load, (title, _) in LOADS.items())
    return Case(name, rows, run, "gateways")


CASES = (
    _case("gateway", "through a gateway to etcd's v3", through_gateway),
    _case("v2-data", "members with --v2-data", same_keys),
)
