"""Measures a standby of the newest etcd. Each side has one member, since all share a machine."""

import json
import os
import subprocess
import sys
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from itertools import pairwise
from statistics import quantiles

from loadtest import procfs
from loadtest.background import repeating
from loadtest.case import Bench, Group, Row, Turns, with_sync_ms
from loadtest.client import RequestFailed, request_ok
from loadtest.cluster import Cluster, Member, clean_environment, free_port
from loadtest.link import Link
from loadtest.servers import VARD, newest_etcd
from loadtest.workloads import WorkloadFailed, workloads

DELAY_SECONDS = 0.05
MIN_LAG_SECONDS = 20
DELETED_KEYS = 400_000
SOURCE_BYTES = 10**9
MISSED_PUTS = 40_000

CUT_SECONDS = float(os.environ.get("STANDBY_CUT_SECONDS", "60"))

_LAG_LOAD = "k8s-standby"
_CATCH_UP_LOAD = "k8s-steady"
"""This is a third of the other load, which two cores cannot keep up beside a seeding standby."""

_FLAGS = (f"--quota-backend-bytes={8 << 30}",)
_VALUE_BYTES = 20_000
_TIMEOUT_SECONDS = 1800.0
_POLL_SECONDS = 0.02
_SLOW_POLL_SECONDS = 0.5
_PUT_INTERVAL_SECONDS = 0.01
_TURNS = 6
_TURN_SECONDS = 8.0
_MAX_OVERRUN = 1.05

_KEY = b64encode(b"probe").decode()
_PUT = json.dumps({"key": _KEY})
_READ = json.dumps({"key": _KEY, "serializable": True})
_DELETE_ALL = json.dumps({"key": "AA==", "range_end": "AA=="})
"""The range from a zero byte to a zero byte, here in base64, means all keys."""


@contextmanager
def _source(
    bench: Bench, keys: int = 0, value_bytes: int = _VALUE_BYTES, *, is_hidden: bool = False
) -> Iterator[Cluster]:
    """A source that `is_hidden` advertises no working URL, so that a standby must use its link."""
    hiding = [f"--advertise-client-urls=http://127.0.0.1:{free_port()}"] * is_hidden
    with Cluster(newest_etcd(), 1, bench.data, (*_FLAGS, *hiding)) as source:
        if keys:
            flags = [f"-new-keys={keys}", f"-value-bytes={value_bytes}", "-keys-per-txn=50"]
            _run_load("sizing-fill", source, bench.seconds, flags)
        yield source


def _run_load(cell: str, source: Cluster, seconds: float, flags: Sequence[str] = ()) -> None:
    result = workloads().run(cell, source, seconds, flags)
    if result.errors:
        raise WorkloadFailed(result.first_error)
    if cell in (_LAG_LOAD, _CATCH_UP_LOAD) and result.seconds > seconds * _MAX_OVERRUN:
        raise WorkloadFailed(f"the source did not keep up with the fixed rate of {cell}")


@contextmanager
def _standby(bench: Bench, url: str, *flags: str) -> Iterator[Member]:
    with bench.cluster(1, (*_FLAGS, f"--standby-of={url}", *flags)) as cluster:
        (member,) = cluster.members
        _await(member, partial(_is_healthy, member))
        yield member


def _is_healthy(standby: Member) -> bool:
    return bool(request_ok(standby.port, "GET", "/vard/standby").json()["healthy"])


def _await(
    standby: Member, condition: Callable[[], bool], poll_seconds: float = _POLL_SECONDS
) -> None:
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise standby.start_failure("has not caught up")
        time.sleep(poll_seconds)


def _revision(member: Member, path: str = "range", body: str = _READ) -> int:
    return int(request_ok(member.port, "POST", f"/v3/kv/{path}", body).json()["header"]["revision"])


def _pause(size: int, bench: Bench, leases: int = 0) -> float:
    """Returns the longest time between two writes that etcd's address acknowledges."""
    with _source(bench, size // _VALUE_BYTES) as source, ThreadPoolExecutor() as pool:
        (etcd,) = source.members
        url = f"http://127.0.0.1:{etcd.port}"
        grant = partial(request_ok, etcd.port, "POST", "/v3/lease/grant")
        list(pool.map(grant, [json.dumps({"TTL": 3600})] * leases))
        acknowledged: list[float] = []

        def write() -> None:
            with suppress(RequestFailed):
                _revision(etcd, "put", _PUT)
                acknowledged.append(time.monotonic())

        with (
            _standby(bench, url, f"--takeover-client-urls={url}") as standby,
            repeating(write, _POLL_SECONDS),
        ):
            _await(standby, lambda: bool(acknowledged))
            _vardctl(standby, "takeover", "--yes", f"--stop-source=kill -9 {etcd.pid}")
            promoted = time.monotonic()
            _await(standby, lambda: acknowledged[-1] > promoted)
    return max(later - earlier for earlier, later in pairwise(acknowledged))


def _vardctl(standby: Member, *arguments: str) -> None:
    vardctl = [
        sys.executable,
        "-m",
        "vard_http._vardctl",
        f"--endpoints=127.0.0.1:{standby.port}",
    ]
    command = [*vardctl, "standby", *arguments]
    environment = {**clean_environment(), **VARD.environment}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise WorkloadFailed(done.stderr)


def _lag(bench: Bench) -> float:
    """Returns the p99 of the milliseconds until the standby serves a revision that etcd has."""
    with (
        _source(bench, is_hidden=True) as source,
        Link(source.members[0].port, DELAY_SECONDS) as link,
        _standby(bench, link.url) as standby,
        ThreadPoolExecutor() as pool,
    ):
        load = pool.submit(_run_load, _LAG_LOAD, source, max(bench.seconds, MIN_LAG_SECONDS))
        waiting: list[tuple[float, int]] = []
        lags = []
        while waiting or not load.done():
            if not load.done():
                waiting.append((time.monotonic(), _revision(source.members[0])))
            reached = _revision(standby)
            lags += [time.monotonic() - at for at, revision in waiting if revision <= reached]
            waiting = [(at, revision) for at, revision in waiting if revision > reached]
            if waiting and time.monotonic() - waiting[0][0] > _TIMEOUT_SECONDS:
                raise standby.start_failure("has not caught up")
            time.sleep(_POLL_SECONDS)
        load.result()
    return 1000 * quantiles(lags, n=100)[-1]


def _catch_up(bench: Bench) -> float:
    """Returns the missed revisions per second of catching up, while the load continues."""
    with (
        ThreadPoolExecutor() as pool,
        _source(bench, is_hidden=True) as source,
        Link(source.members[0].port, DELAY_SECONDS) as link,
        _standby(bench, link.url) as standby,
    ):
        link.is_cut = True
        _run_load(_CATCH_UP_LOAD, source, CUT_SECONDS)
        missed = _revision(source.members[0])
        link.is_cut = False
        began = time.monotonic()

        def wait() -> float:
            _await(standby, lambda: _revision(standby) >= missed)
            return time.monotonic() - began

        seconds = pool.submit(wait)
        while not seconds.done():
            _run_load(_CATCH_UP_LOAD, source, MIN_LAG_SECONDS)
        return missed / seconds.result()


def _memory(bench: Bench) -> float:
    with _source(bench, DELETED_KEYS, 100) as source:
        (etcd,) = source.members
        with _standby(bench, f"http://127.0.0.1:{etcd.port}") as standby:
            before = _revision(standby)
            with suppress(RequestFailed):  # etcd may report a timeout, and still delete the keys.
                _revision(etcd, "deleterange", _DELETE_ALL)
            _await(standby, lambda: _revision(standby) > before)
            return procfs.group_mib(standby.pid, "VmHWM")


class _Puts:
    """Times puts that are 10 ms apart, and sorts the milliseconds by what the standby is doing."""

    def __init__(self, etcd: Member) -> None:
        self.latencies: dict[str, list[float]] = defaultdict(list)
        self._etcd = etcd

    def during(self, phase: str) -> AbstractContextManager[None]:
        def write() -> None:
            began = time.monotonic()
            _revision(self._etcd, "put", _PUT)
            self.latencies[phase].append(1000 * (time.monotonic() - began))

        return repeating(write, _PUT_INTERVAL_SECONDS)


def _source_latencies(bench: Bench) -> dict[str, list[float]]:
    with _source(bench, SOURCE_BYTES // _VALUE_BYTES) as source, ExitStack() as stack:
        (etcd,) = source.members
        puts = _Puts(etcd)
        flags = (*_FLAGS, f"--standby-of=http://127.0.0.1:{etcd.port}")
        with puts.during("seeding"):
            (standby,) = stack.enter_context(bench.cluster(1, flags)).members
            _await(standby, lambda: _revision(standby) > 1, _SLOW_POLL_SECONDS)
        with puts.during("verifying"):
            _await(standby, partial(_is_healthy, standby), _SLOW_POLL_SECONDS)
        # Taking turns spreads the machine's noise over both.
        for _ in range(_TURNS):
            for action, phase in (("resume", "following"), ("pause", "alone")):
                _vardctl(standby, action)
                with puts.during(phase):
                    time.sleep(_TURN_SECONDS)
        missed = [f"-new-keys={MISSED_PUTS}", "-value-bytes=10000", "-keys-per-txn=1"]
        _run_load("sizing-fill", source, bench.seconds, missed)
        revision = _revision(etcd)
        with puts.during("catch-up"):
            _vardctl(standby, "resume")
            _await(standby, lambda: _revision(standby) >= revision, _SLOW_POLL_SECONDS)
    return puts.latencies


_row = partial(Row, vard_only=True)
_MEASUREMENTS: dict[Row, Callable[[Bench], float]] = {
    _row("takeover-10m", "Pause of a takeover with 10 MB", "s"): partial(_pause, 10**7),
    _row("takeover-2g", "Pause of a takeover with 2 GiB", "s"): partial(_pause, 2 << 30),
    _row("takeover-leases", "Pause of a takeover with 30,000 leases", "s"): partial(
        _pause, 0, leases=30_000
    ),
    _row("standby-lag", "A standby's lag at 1,000 writes a second: p99", "ms"): _lag,
    _row(
        "standby-catch-up", f"Catching up after {CUT_SECONDS:g} s of 350 writes a second"
    ): _catch_up,
    _row("standby-memory", "A standby's peak memory with 400,000 deletions", "MiB"): _memory,
}


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    for row, measure in _MEASUREMENTS.items():
        if row.name in rows:
            yield bench.measurement(row.name, measure(bench))


_PHASES = {
    "alone": "without a standby",
    "following": "while a standby follows",
    "seeding": "while it seeds",
    "verifying": "while it verifies",
    "catch-up": "while it catches up",
}
_COST_ROWS = tuple(
    _row(f"source-{figure}-{phase}", f"etcd's puts at 1 GB, {title}: {figure}", "ms")
    for figure in ("p99", "longest")
    for phase, title in _PHASES.items()
)


def _run_cost(bench: Bench, rows: Sequence[str]) -> Turns:
    for phase, latencies in _source_latencies(bench).items():
        figures = {"p99": quantiles(latencies, n=100)[-1], "longest": max(latencies)}
        for figure, value in figures.items():
            if (name := f"source-{figure}-{phase}") in rows:
                yield bench.measurement(name, value)


GROUPS = (
    Group("standby", "v3", with_sync_ms(0, _MEASUREMENTS), _run),
    Group("source", "v3", with_sync_ms(0, _COST_ROWS), _run_cost),
)
