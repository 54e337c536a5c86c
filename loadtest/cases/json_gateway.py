"""This group measures v3's JSON gateway under wrk."""

import json
import os
from base64 import b64encode
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from loadtest.case import Bench, Group, Row, Turns
from loadtest.cases.throughput import saturate
from loadtest.client import request_ok
from loadtest.cluster import Cluster, Member, NoLeader
from loadtest.wrk import Request

_KEYS = 1000
_VALUE_BYTES = 100
_JSON = {"Content-Type": "application/json"}
_CONNECTIONS = 64
_WRITER_THREADS = 16


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    keys = [b"/bench/k%d" % number for number in range(_KEYS)]
    gets = [_body(key=key) for key in keys]
    puts = [_body(key=key, value=os.urandom(_VALUE_BYTES)) for key in keys]
    requests = {"json-get-64": ("/v3/kv/range", gets), "json-put-64": ("/v3/kv/put", puts)}
    with bench.cluster() as cluster:
        leader = _leader(cluster)
        with ThreadPoolExecutor(_WRITER_THREADS) as writers:
            list(writers.map(partial(request_ok, leader.port, "POST", "/v3/kv/put"), puts))
        yield None
        for row in rows:
            path, bodies = requests[row]
            posts = (Request("POST", path, body) for body in bodies)
            yield saturate(bench, row, cluster, leader, posts, _JSON, _CONNECTIONS)


def _body(**fields: bytes) -> str:
    return json.dumps({name: b64encode(value).decode() for name, value in fields.items()})


def _leader(cluster: Cluster) -> Member:
    """Finds the leader without the v2 API, which etcd 3.6 lacks. Raises NoLeader."""
    for member in cluster.members:
        status = request_ok(member.port, "POST", "/v3/maintenance/status", "{}").json()
        if status.get("leader") == status["header"]["member_id"]:
            return member
    raise NoLeader(f"none of {cluster.addresses} leads")


GROUPS = (
    Group(
        "json-gateway",
        "json",
        (Row("json-get-64", "Get, 64 connections"), Row("json-put-64", "Put, 64 connections")),
        _run,
    ),
)
