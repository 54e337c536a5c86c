"""These groups measure the v2 API: its throughput under wrk, and many watchers of one key."""

import socket
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from loadtest import procfs, wrk
from loadtest.case import Bench, Group, Row, Turns
from loadtest.cases.throughput import saturate
from loadtest.client import FORM, request_ok
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.results import Measurement
from loadtest.v2_keys import KIB, LARGE, LISTED, LISTED_WITH_TTLS, REAL, SMALL, Keys
from loadtest.watchers import open_watchers
from loadtest.workloads import workloads

WATCHERS = 10_000


@dataclass(frozen=True)
class Load:
    """A row in which wrk sends requests for keys that exist."""

    name: str
    title: str
    keys: Keys
    requests: Callable[[Keys], Iterable[wrk.Request]]
    connections: int = 64
    headers: Mapping[str, str] = field(default_factory=dict)
    through_follower: bool = False


_get = partial(Load, requests=Keys.gets)
_quorum_get = partial(Load, requests=partial(Keys.gets, query="?quorum=true"))
# The listener answers a connection's repeated GETs itself, but not these. For a key that is no
# directory, the option changes neither the work nor the response.
_application_get = partial(Load, requests=partial(Keys.gets, query="?recursive=true"))
_get_and_close = partial(_get, connections=16, headers={"Connection": "close"})
_list = partial(Load, requests=Keys.listings, connections=16)
_put = partial(Load, requests=Keys.puts, headers=FORM)


def _throughput_group(
    name: str, *loads: Load, members: int = 3, vard_flags: Sequence[str] = (), tls: bool = False
) -> Group:
    def run(bench: Bench, rows: Sequence[str]) -> Turns:
        chosen = [load for load in loads if load.name in rows]
        flags = (*V2_FLAGS, *(vard_flags if bench.is_vard else ()))
        certificates = workloads().certificates if tls else None
        # wrk cannot present a certificate.
        with bench.cluster(members, flags, certificates, client_cert_auth=False) as cluster:
            for keys in dict.fromkeys(load.keys for load in chosen):
                wrk.create_keys(cluster.leader().url, keys.puts())
            yield None
            yield from (_saturate(bench, cluster, load) for load in chosen)

    return Group(name, "v2", tuple(Row(load.name, load.title) for load in loads), run)


def _saturate(bench: Bench, cluster: Cluster, load: Load) -> Measurement:
    member = cluster.follower() if load.through_follower else cluster.leader()
    requests = load.requests(load.keys)
    return saturate(bench, load.name, cluster, member, requests, load.headers, load.connections)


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
        _get("v2-get-64", "GET, 64 connections", SMALL),
        _application_get("v2-get-app", "GET through the application, 64 connections", SMALL),
        _quorum_get("v2-get-quorum-64", "GET quorum=true, 64 connections", SMALL),
        _put("v2-put-1", "PUT, 1 connection", SMALL, connections=1),
        _put("v2-put-64", "PUT, 64 connections", SMALL),
        _put("v2-put-256", "PUT, 256 connections", SMALL, connections=256),
        _put("v2-put-2000", "PUT, 2,000 connections", SMALL, connections=2000),
        _put(
            "v2-put-follower",
            "PUT through a follower, 64 connections",
            SMALL,
            through_follower=True,
        ),
    ),
    _throughput_group(
        "v2-real",
        _get("v2-real-get", "GET of real values", REAL),
        _application_get("v2-real-get-app", "GET of real values through the application", REAL),
        _get_and_close("v2-connect", "GET on a new connection", REAL),
        _put("v2-real-put-1", "PUT of real values, 1 connection", REAL, connections=1),
        _put("v2-real-put", "PUT of real values", REAL),
    ),
    _throughput_group(
        "v2-tls", _get_and_close("v2-tls-connect", "GET on a new TLS connection", REAL), tls=True
    ),
    _throughput_group(
        "v2-single",
        _get("v2-single-get", "One member: GET of real values", REAL),
        _list("v2-list", "One member: listing of 100 small keys", LISTED),
        _list("v2-list-ttl", "One member: listing of 100 keys with TTLs", LISTED_WITH_TTLS),
        _list(
            "v2-list-changing",
            "One member: listings and as many PUTs",
            LISTED,
            requests=Keys.listings_and_puts,
            headers=FORM,
        ),
        _put("v2-single-put", "One member: PUT of real values", REAL),
        _put("v2-put-1k", "One member: PUT of 1 KiB of JSON", KIB),
        _put("v2-put-100k", "One member: PUT of 100 KB of JSON", LARGE, connections=16),
        members=1,
    ),
    _throughput_group(
        "v2-data",
        _put("v2-data-put", "With `--v2-data`: PUT, 64 connections", SMALL),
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
