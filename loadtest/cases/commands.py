"""These groups time vardctl and the blocking client, beside etcdctl, on a small and a large store.

Where etcd has no such command, the nearest job stands in. Each job is a process of its own, so its
time includes the start.
"""

import json
import shlex
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Sequence
from itertools import islice
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from loadtest import scripts
from loadtest.case import Bench, Group, Row, Turns
from loadtest.client import request_ok
from loadtest.cluster import V2_FLAGS, clean_environment
from loadtest.servers import ROOT

SIZES = {"small": 100, "large": 50_000}
_FEW_KEYS = 100
_KEYS_PER_TXN = 100
_V2_EVENTS = 900
"""v2 keeps only its last 1,000 events."""

_VARDCTL = "from vard_http.__main__ import ctl; raise SystemExit(ctl())"
"""The installed `vardctl` does this. `python -m vard_http._vardctl` skips its set-up."""

_PROGRAMS = {
    "vardctl": shlex.join([sys.executable, "-c", _VARDCTL]),
    "etcdctl2": "env ETCDCTL_API=2 etcdctl",
    "etcdctl3": "env ETCDCTL_API=3 etcdctl",
    "script": f"{shlex.quote(sys.executable)} -m loadtest.scripts",
}


class Job(NamedTuple):
    """Has the command line for each server. A watch is stopped after its `events`."""

    name: str
    title: str
    ours: str
    etcds: str
    events: str = ""


JOBS = (
    Job("v2-get", "v2 `get`", "vardctl get --v2 /bench/k0", "etcdctl2 get /bench/k0"),
    Job("v2-ls", "v2 `ls`", "vardctl ls --v2 /bench", "etcdctl2 ls /bench"),
    Job("v2-dump-few", "v2 `dump` of 100 keys", "vardctl dump --v2 /few", "etcdctl2 ls /few"),
    Job("v2-dump", "v2 `dump`", "vardctl dump --v2 /bench", "etcdctl2 -o json ls /bench"),
    Job(
        "v2-watch",
        "v2 `watch` of past events",
        "vardctl watch --v2 -f -r --after-index {v2_index} /bench",
        "etcdctl2 watch -f -r --after-index {v2_index} /bench",
        "v2_events",
    ),
    Job("v2-set", "v2 `set`", "vardctl set --v2 /key value", "etcdctl2 set /key value"),
    Job("v2-client-get", "1,000 v2 gets by the client", "script client-gets", "script http-gets"),
    Job("v2-load", "v2 `load`", "vardctl load --v2 --to /copy {dump}", "script puts /copy {keys}"),
    Job("v3-get", "v3 `get`", "vardctl get --v3 /bench/k0", "etcdctl3 get /bench/k0"),
    Job(
        "v3-prefix",
        "v3 `get --prefix`",
        "vardctl get --v3 --prefix /bench/",
        "etcdctl3 get --prefix /bench/",
    ),
    Job("v3-ls", "v3 `ls`", "vardctl ls --v3 /bench", "etcdctl3 get --prefix --keys-only /bench/"),
    Job(
        "v3-dump", "v3 `dump`", "vardctl dump --v3 /bench", "etcdctl3 get --prefix -w json /bench/"
    ),
    Job(
        "v3-watch",
        "v3 `watch` of past events",
        "vardctl watch --v3 -f --prefix --after-index 1 /bench/",
        "etcdctl3 watch --prefix --rev 2 /bench/",
        "keys",
    ),
    Job(
        "v3-client-watch",
        "The client's watch of past v3 events",
        "script client-watch {keys}",
        "etcdctl3 watch --prefix --rev 2 /bench/",
        "keys",
    ),
    Job("v3-set", "v3 `set`", "vardctl set --v3 /key value", "etcdctl3 put /key value"),
    Job("save", "`backup`", "vardctl backup {db}", "etcdctl3 snapshot save {db}"),
)


class CommandFailed(RuntimeError):
    """A job has ended with an error, or before its output was complete."""


def _group(size: str, keys: int) -> Group:
    jobs = {f"{job.name}-{size}": job for job in JOBS}

    def run(bench: Bench, rows: Sequence[str]) -> Turns:
        with bench.cluster(1, V2_FLAGS) as cluster, TemporaryDirectory() as directory:
            port = cluster.leader().port
            fields: dict[str, Any] = {
                "keys": keys,
                "dump": f"{directory}/dump",
                "db": f"{directory}/db",
            }
            fields |= _fill(port, keys)
            if bench.is_vard:
                _time(port, f"vardctl dump --v2 /bench -o {fields['dump']}")
            yield None
            for row in rows:
                job = jobs[row]
                line = (job.ours if bench.is_vard else job.etcds).format_map(fields)
                yield bench.measurement(row, 1000 * _time(port, line, fields.get(job.events)))

    rows = (Row(row, f"{job.title}, {keys:,} keys", "ms") for row, job in jobs.items())
    return Group(f"commands-{size}", "commands", tuple(rows), run)


def _fill(port: int, keys: int) -> dict[str, int]:
    """Writes the keys of both APIs, and returns where the v2 watch starts, and its events."""
    scripts.puts(port, "/few", _FEW_KEYS)
    scripts.puts(port, "/bench", keys)
    last = request_ok(port, "PUT", "/v2/keys/last").json()["node"]["modifiedIndex"]
    value = b64encode(scripts.VALUE.encode()).decode()
    for first in range(0, keys, _KEYS_PER_TXN):
        names = (b64encode(b"/bench/k%d" % n).decode() for n in range(first, first + _KEYS_PER_TXN))
        puts = [{"request_put": {"key": name, "value": value}} for name in names]
        request_ok(port, "POST", "/v3/kv/txn", json.dumps({"success": puts}))
    events = min(keys, _V2_EVENTS)
    return {"v2_index": last - 1 - events, "v2_events": events}


def _time(port: int, line: str, events: int | None = None) -> float:
    """Returns the seconds until a command has ended, or has printed that many `events`."""
    program, _, arguments = line.partition(" ")
    variables = {"ETCDCTL_ENDPOINTS": f"http://127.0.0.1:{port}", "PYTHONPATH": str(ROOT)}
    began = time.perf_counter()
    with subprocess.Popen(
        shlex.split(f"{_PROGRAMS[program]} {arguments}"),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=clean_environment() | variables,
    ) as process:
        assert process.stdout is not None
        values = (each for each in process.stdout if each.startswith(b'{"host"'))
        is_complete = events is not None and len(list(islice(values, events))) == events
        if is_complete:
            process.kill()
        _, errors = process.communicate()
    if not is_complete and (process.returncode or events is not None):
        raise CommandFailed(f"{line}: {errors.decode(errors='replace')[-300:]}")
    return time.perf_counter() - began


GROUPS = tuple(_group(size, keys) for size, keys in SIZES.items())
