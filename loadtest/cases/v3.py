"""These cases measure v3 throughput with h2load, etcd's Go client and, for JSON, wrk."""

from __future__ import annotations

import atexit
import base64
import json  # unlike orjson, it keeps the measured requests byte-identical to earlier runs
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Final

from loadtest.case import Bench, Case, Row
from loadtest.client import request_ok
from loadtest.results import Cell
from loadtest.servers import Cluster
from loadtest.wrk import LoadResult
from vard_http.v3.pb.messages import (
    Compare,
    CompareResult,
    CompareTarget,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from vard_http.v3.pb.protobuf import Message, encode

KEYS: Final = 1000
VALUE: Final = b"x" * 100
CONNECTIONS: Final = 16
"""The concurrent requests share at most this many connections."""

WATCHERS: Final = 10_000

_GO_SOURCE: Final = Path(__file__).parents[1] / "clientv3"
_H2LOAD: Final = re.compile(
    r"^finished in (?P<seconds>[\d.]+)(?P<unit>m?s),.*"
    r"^requests: .* (?P<done>\d+) done, (?P<good>\d+) succeeded.* \((?P<bytes>\d+)\) data",
    re.MULTILINE | re.DOTALL,
)
_MIN_RESPONSE_BYTES: Final = 20
"""A successful response has at least this many bytes, whereas a gRPC error has no body."""


class ToolFailed(RuntimeError):
    """A load generator is missing or has failed. The message is its output."""


_PUT: Final = PutRequest(key=b"k0", value=VALUE)
_RANGE: Final = RangeRequest(key=b"k0")
_EXISTS: Final = Compare(key=b"k0", target=CompareTarget.CREATE, result=CompareResult.GREATER)
_TXN: Final = TxnRequest(
    compare=[_EXISTS],
    success=[RequestOp(request_put=_PUT)],
    failure=[RequestOp(request_range=_RANGE)],
)
_REQUESTS: Final[dict[str, tuple[str, Message]]] = {
    "put": ("Put", _PUT),
    "range": ("Range", _RANGE),
    "serializable": ("Range", RangeRequest(key=b"k0", serializable=True)),
    "txn": ("Txn", _TXN),
}
"""Maps each operation to its gRPC method and the request that h2load repeats."""

_MEASUREMENTS: Final = (
    (("put", 1), "Put, 1 at a time", 1.0),
    (("put", 64), "Put, 64 in flight", 0),
    (("put", 256), "Put, 256 in flight", 0),
    (("range", 64), "linearizable Range, 64 in flight", 3.0),
    (("serializable", 64), "serializable Range, 64 in flight", 3.0),
    (("txn", 64), "Txn of a compare and a Put, 64 in flight", 1.5),
)
"""Each item has an operation with its concurrency, a title, and the factor by which to beat etcd.

A factor of 0 stands for the one that is given to `_by_tool`.
"""


def h2load(port: int, operation: str, concurrency: int, until: str) -> LoadResult:
    """Runs h2load. `until` is its stop option: -D with seconds, or -n with a number of requests.

    Raises ToolFailed, also if the responses have an error in gRPC's trailers instead of a message.
    """
    method, request = _REQUESTS[operation]
    message = encode(request)
    connections = min(concurrency, CONNECTIONS)
    with tempfile.NamedTemporaryFile() as body:
        # A gRPC frame is a "not compressed" byte, a 4-byte length, and the message.
        body.write(b"\0" + len(message).to_bytes(4, "big") + message)
        body.flush()
        options = [f"-c{connections}", f"-m{concurrency // connections}", until]
        headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        url = f"http://127.0.0.1:{port}/etcdserverpb.KV/{method}"
        printed = _run(["h2load", *options, *headers, "-d", body.name, url])
    return read_h2load(printed)


def _h2load(port: int, operation: str, concurrency: int, seconds: int) -> LoadResult:
    return h2load(port, operation, concurrency, f"-D{seconds}")


def read_h2load(printed: str) -> LoadResult:
    """Parses the output of h2load, which has no percentiles. Raises ToolFailed."""
    found = _H2LOAD.search(printed)
    if found is None or int(found["bytes"]) < _MIN_RESPONSE_BYTES * int(found["good"]):
        raise ToolFailed(printed)
    done = int(found["done"])
    seconds = float(found["seconds"]) / (1000 if found["unit"] == "ms" else 1)
    return LoadResult(done, seconds, None, None, done - int(found["good"]))


@cache
def _go_program() -> Path:
    """Builds the program in clientv3/. Raises ToolFailed if Go or etcd's client is missing."""
    program = Path(tempfile.mkdtemp(prefix="loadtest-go-")) / "clientv3"
    atexit.register(shutil.rmtree, program.parent)
    paths = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    _run(["go", "build", "-o", str(program), "."], _GO_SOURCE, paths)
    return program


def _clientv3(port: int, operation: str, concurrency: int, seconds: int) -> LoadResult:
    command = [str(_go_program()), f"127.0.0.1:{port}", operation, str(concurrency), str(seconds)]
    return LoadResult(**json.loads(_run(command)))


def _run(
    command: Sequence[str], directory: Path | None = None, environment: dict[str, str] | None = None
) -> str:
    """Runs a command and returns its output. Raises ToolFailed."""
    env = os.environ | (environment or {})
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, cwd=directory, env=env
        )
    except FileNotFoundError as error:
        raise ToolFailed(f"no `{command[0]}` on the PATH") from error
    if done.returncode != 0:
        raise ToolFailed(done.stdout + done.stderr)
    return done.stdout


def _write_keys(cluster: Cluster) -> None:
    """Writes each key once, through the JSON gateway."""
    port = cluster.leader().port
    for first in range(0, KEYS, 100):
        puts = [{"request_put": body} for body in _json_puts()[first : first + 100]]
        request_ok(port, "POST", "/v3/kv/txn", json.dumps({"success": puts}))


def _json_puts() -> list[dict[str, str]]:
    value = base64.b64encode(VALUE).decode()
    return [{"key": key, "value": value} for key in _json_keys()]


def _json_keys() -> list[str]:
    return [base64.b64encode(b"k%d" % number).decode() for number in range(KEYS)]


def _by_tool(
    tool: str,
    generate_load: Callable[[int, str, int, int], LoadResult],
    puts: float,
    p99: float | None = None,
) -> Case:
    """Returns a case that runs all measurements with one load generator on one cluster.

    `puts` and `p99` are the targets for throughput and latency of concurrent Puts (see `Row`).
    """
    rows = {
        Row(
            f"v3-{load[0]}-{load[1]}-{tool}",
            f"v3 {title}, {tool}",
            times=times or puts,
            p99=None if times else p99,
        ): load
        for load, title, times in _MEASUREMENTS
    }

    def run(bench: Bench) -> list[Cell]:
        with bench.cluster() as cluster:
            _write_keys(cluster)
            port = cluster.leader().port
            cells = []
            for row, load in rows.items():
                bench.show_progress(row.title)
                cells.append(
                    bench.measure(
                        row.name, cluster, partial(generate_load, port, *load, bench.seconds)
                    )
                )
            return cells

    return Case(f"v3-{tool}", tuple(rows), run, "v3")


def json_gateway(bench: Bench) -> list[Cell]:
    """Measures Put and Range through the JSON gateway, using wrk."""
    cells = []
    with bench.cluster() as cluster, tempfile.TemporaryDirectory() as directory:
        _write_keys(cluster)
        requests = {"put": _json_puts(), "range": [{"key": key} for key in _json_keys()]}
        for operation, bodies in requests.items():
            file = Path(directory) / operation
            file.write_text("".join(f"{json.dumps(body)}\n" for body in bodies))
            row = f"v3-json-{operation}"
            path = f"/v3/kv/{operation}"
            cells.append(bench.saturate(row, cluster, "v3.lua", path, file, connections=64))
    return cells


def watchers(bench: Bench) -> list[Cell]:
    """Measures the time until one Put has reached 10,000 watchers on 16 connections."""
    count = bench.scaled(WATCHERS)
    with bench.cluster() as cluster:
        port = cluster.leader().port
        cell = bench.measure("v3-watchers", cluster, partial(_clientv3, port, "watch", count, 0))
        cell.value = 1000 * count / cell.value  # from events per second to total milliseconds
        return [cell]


CASES = (
    _by_tool("clientv3", _clientv3, 1.5, p99=1.0),
    _by_tool("h2load", _h2load, 2.0),
    Case(
        "v3-json",
        (
            Row("v3-json-put", "v3 Put as JSON, 64 connections", times=2.0),
            Row("v3-json-range", "v3 linearizable Range as JSON, 64 connections", times=2.0),
        ),
        json_gateway,
        "v3",
    ),
    Case(
        "v3-watchers",
        (Row("v3-watchers", "v3, 10,000 watchers of a key: all have one event", "ms", False),),
        watchers,
        "v3",
    ),
)
