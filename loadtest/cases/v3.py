"""The v3 API: h2load, etcd's own Go client and, for JSON, wrk ask as fast as they get answers."""

from __future__ import annotations

import atexit
import base64
import json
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
"""At most so many share the requests that are under way."""

WATCHERS: Final = 10_000

_GO_SOURCE: Final = Path(__file__).parents[1] / "clientv3"
_H2LOAD: Final = re.compile(
    r"^finished in (?P<seconds>[\d.]+)(?P<unit>m?s),.*"
    r"^requests: .* (?P<done>\d+) done, (?P<good>\d+) succeeded.* \((?P<bytes>\d+)\) data",
    re.MULTILINE | re.DOTALL,
)
_MIN_RESPONSE_BYTES: Final = 20
"""An answer has at least that many; an error has none."""


class ToolFailed(RuntimeError):
    """A load generator is missing, or did not do what it should; carries its output."""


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
"""By operation: its method, and what h2load sends again and again."""

_MEASUREMENTS: Final = (
    (("put", 1), "Put, 1 at a time", 1.0),
    (("put", 64), "Put, 64 at once", 0),
    (("put", 256), "Put, 256 at once", 0),
    (("range", 64), "linearizable Range, 64 at once", 3.0),
    (("serializable", 64), "serializable Range, 64 at once", 3.0),
    (("txn", 64), "Txn of a compare and a Put, 64 at once", 1.5),
)
"""Operation, requests at once, title, and by how much we are to be better; 0: see `_by_tool`."""


def h2load(port: int, operation: str, concurrency: int, until: str) -> LoadResult:
    """`until` is when to end: -D and seconds, or -n and a number of requests.

    Raises ToolFailed also if answers had no message, but an error in gRPC's trailers.
    """
    method, request = _REQUESTS[operation]
    message = encode(request)
    connections = min(concurrency, CONNECTIONS)
    with tempfile.NamedTemporaryFile() as body:
        body.write(b"\0" + len(message).to_bytes(4, "big") + message)
        body.flush()
        options = [f"-c{connections}", f"-m{concurrency // connections}", until]
        headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        url = f"http://127.0.0.1:{port}/etcdserverpb.KV/{method}"
        printed = _run(["h2load", *options, *headers, "-d", body.name, url])
    return read_h2load(printed)


def _h2load(port: int, operation: str, at_once: int, seconds: int) -> LoadResult:
    return h2load(port, operation, at_once, f"-D{seconds}")


def read_h2load(printed: str) -> LoadResult:
    """What h2load prints; it tells no percentiles. Raises ToolFailed."""
    found = _H2LOAD.search(printed)
    if found is None or int(found["bytes"]) < _MIN_RESPONSE_BYTES * int(found["good"]):
        raise ToolFailed(printed)
    done = int(found["done"])
    seconds = float(found["seconds"]) / (1000 if found["unit"] == "ms" else 1)
    return LoadResult(done, seconds, None, None, done - int(found["good"]))


@cache
def _go_program() -> Path:
    """The built program of clientv3/. Raises ToolFailed without Go and etcd's client for it."""
    program = Path(tempfile.mkdtemp(prefix="loadtest-go-")) / "clientv3"
    atexit.register(shutil.rmtree, program.parent)
    paths = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    _run(["go", "build", "-o", str(program), "."], _GO_SOURCE, paths)
    return program


def _clientv3(port: int, operation: str, at_once: int, seconds: int) -> LoadResult:
    command = [str(_go_program()), f"127.0.0.1:{port}", operation, str(at_once), str(seconds)]
    return LoadResult(**json.loads(_run(command)))


def _run(
    command: Sequence[str], directory: Path | None = None, environment: dict[str, str] | None = None
) -> str:
    """What the command prints. Raises ToolFailed."""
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
    ask: Callable[[int, str, int, int], LoadResult],
    puts: float,
    p99: float | None = None,
) -> Case:
    """All measurements with one load generator, on the same members.

    `puts` says by how much Puts are to be better where many are under way, `p99` is theirs.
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
            port, cells = cluster.leader().port, []
            for row, load in rows.items():
                bench.show_progress(row.title)
                cells.append(
                    bench.measure(row.name, cluster, partial(ask, port, *load, bench.seconds))
                )
            return cells

    return Case(f"v3-{tool}", tuple(rows), run, "v3")


def json_gateway(bench: Bench) -> list[Cell]:
    """The same Put and Range as JSON, by wrk."""
    cells = []
    with bench.cluster() as cluster, tempfile.TemporaryDirectory() as directory:
        _write_keys(cluster)
        requests = {"put": _json_puts(), "range": [{"key": key} for key in _json_keys()]}
        for operation, bodies in requests.items():
            file = Path(directory) / operation
            file.write_text("".join(f"{json.dumps(body)}\n" for body in bodies))
            row, path = f"v3-json-{operation}", f"/v3/kv/{operation}"
            cells.append(bench.saturate(row, cluster, "v3.lua", path, file, connections=64))
    return cells


def watchers(bench: Bench) -> list[Cell]:
    """10,000 watchers of one key on 16 connections, and one Put."""
    count = bench.scaled(WATCHERS)
    with bench.cluster() as cluster:
        port = cluster.leader().port
        cell = bench.measure("v3-watchers", cluster, partial(_clientv3, port, "watch", count, 0))
        cell.value = 1000 * count / cell.value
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
        (Row("v3-watchers", "v3, 10,000 watchers of a key: the last one is told", "ms", False),),
        watchers,
        "v3",
    ),
)
