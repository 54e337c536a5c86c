"""The v2 API on keys of v3, beside etcd's own v2 API: a gateway to etcd, and our own members."""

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
"""Title, script of wrk, its arguments and connections."""


class Gateway(Member):
    """`vard-http gateway` in front of a cluster; it counts as one of its processes."""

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
    """Three members of etcd on both sides; ours is the gateway, theirs the leader's own v2 API."""
    with Cluster("etcd", 3, bench.data) as cluster:
        asked = cluster.leader()
        if bench.side == "vard":
            asked = Gateway(cluster)
            cluster.members.append(asked)
            asked.start("")
            asked.wait(asked.healthy, START_SECONDS)
        return _measured(bench, cluster, asked, "gateway")


def same_keys(bench: Bench) -> list[Cell]:
    """Our members keep v2's keys in v3's store."""
    flags = [f"--v2-data=v3:{PREFIX}"] if bench.side == "vard" else []
    with bench.cluster(flags=flags) as cluster:
        return _measured(bench, cluster, cluster.leader(), "v2-data")


def _measured(bench: Bench, cluster: Cluster, asked: Member, name: str) -> list[Cell]:
    bench.load(asked, "bench", KEYS, DEFAULT_VALUE_BYTES)
    return [
        bench.saturate(
            f"{name}-{load}", cluster, script, *arguments, connections=connections, member=asked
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
