"""These v2 cases measure many watchers, a million keys, a large listing, and an idle cluster."""

from __future__ import annotations

import socket
import time

from loadtest import procfs
from loadtest.case import Bench, Case, Row
from loadtest.client import FORM, request_ok
from loadtest.probes import PauseProbe
from loadtest.results import Cell
from loadtest.servers import Cluster, Member
from loadtest.stats import median, percentile
from loadtest.watchers import open_watchers

WATCHERS = 10_000
MILLION = 1_000_000
LISTED = 100_000
SNAPSHOT_COUNT = 100_000  # the default of --snapshot-count in both servers
RESTART_SECONDS = 300.0
IDLE_SECONDS = 10


def watchers(bench: Bench) -> list[Cell]:
    """Measures the leader's memory for 10,000 watchers of one key, and the time to notify them."""
    count = bench.scaled(WATCHERS)
    with bench.cluster() as cluster:
        leader = cluster.leader()
        request_ok(leader.port, "PUT", "/v2/keys/watched", "value=0", FORM)
        before = procfs.resident_mib(leader.pid)
        bench.show_progress(f"opening {count:,} watchers")
        with open_watchers(leader.port, "/v2/keys/watched", count) as clients:
            grown = procfs.resident_mib(leader.pid) - before
            with (
                bench.track_usage(cluster) as usage,
                socket.create_connection(("127.0.0.1", leader.port)) as writer,
            ):
                started = _send_put(writer)
                times = clients.events()
        latencies = [(at - started) * 1000 for at in times]
        delivery = bench.cell("watchers-time", latencies[-1])
        delivery.p50_ms = percentile(latencies, 50)
        delivery.p99_ms = percentile(latencies, 99)
        usage.record_in(delivery, count)
        memory = bench.cell("watchers-memory", grown)
        memory.extra = {"KiB a watcher": grown * 1024 / count}
        return [delivery, memory]


def _send_put(connection: socket.socket) -> float:
    """Sends a PUT of the watched key and returns the perf_counter time at which it was sent."""
    body = b"value=1"
    head = (
        "PUT /v2/keys/watched HTTP/1.1\r\nHost: 127.0.0.1\r\n"
        f"Content-Type: {FORM['Content-Type']}\r\nContent-Length: {len(body)}\r\n"
        "Connection: close\r\n\r\n"
    )
    started = time.perf_counter()
    connection.sendall(head.encode() + body)
    return started


def million(bench: Bench) -> list[Cell]:
    """Measures memory, pauses during writes, and restart times with 1,000,000 keys of 100 bytes."""
    keys = bench.scaled(MILLION)
    with bench.cluster() as cluster:
        leader = cluster.leader()
        floor = _longest_pause(bench, cluster, bench.scaled(SNAPSHOT_COUNT) // 2)
        with bench.track_usage(cluster) as usage:
            started = time.monotonic()
            bench.load(leader, "load", keys, 100, 1000)
            took = time.monotonic() - started
        peaks = {f"{m.name} MiB": procfs.peak_mib(m.pid) for m in cluster.members}
        memory = bench.cell("million-memory", max(peaks.values()))
        memory.extra = {**peaks, "load s": took}
        usage.record_in(memory, keys)
        pause = _longest_pause(bench, cluster, bench.scaled(SNAPSHOT_COUNT * 11 // 10))
        pause.extra["same, before the million ms"] = floor.value
        return [memory, pause, *restarts(bench, cluster, "million")]


def _longest_pause(bench: Bench, cluster: Cluster, writes: int) -> Cell:
    """Measures the slowest of the GETs that are sent every millisecond while 16 connections write.

    More than SNAPSHOT_COUNT writes make every member take a snapshot and compact its log.
    """
    leader = cluster.leader()
    path = "/v2/keys/load/probe"
    request_ok(leader.port, "PUT", path, "value=x", FORM)
    bench.show_progress(f"looking for pauses during {writes:,} writes")
    with PauseProbe(leader.port, path) as probe:
        bench.load(leader, "load", writes, 100, 1000, connections=16)
    if probe.broken:
        raise ConnectionError("the probe's connection broke: its server stood still or ended")
    cell = bench.cell("million-pause", probe.longest_ms)
    cell.extra = {"probe woken late ms": probe.late_ms, "probes": float(probe.responses)}
    return cell


def restarts(bench: Bench, cluster: Cluster, rows: str) -> list[Cell]:
    """Kills a follower, then all members, and measures the time until /health is true again."""
    follower = cluster.follower()
    bench.show_progress("restarting a follower")
    one = _restart(cluster, [follower])
    bench.show_progress("restarting all members")
    return [
        bench.cell(f"{rows}-restart", one),
        bench.cell(f"{rows}-restart-all", _restart(cluster, cluster.members)),
    ]


def _restart(cluster: Cluster, members: list[Member]) -> float:
    for member in members:
        member.kill()
    started = time.monotonic()
    cluster.start(members)
    for member in members:
        member.wait(member.healthy, RESTART_SECONDS)
    return time.monotonic() - started


def listing(bench: Bench) -> list[Cell]:
    """Measures repeated sorted listings of a directory with 100,000 keys of 16 bytes."""
    with bench.cluster() as cluster:
        leader = cluster.leader()
        bench.load(leader, "list", bench.scaled(LISTED), 16)
        latencies: list[float] = []
        with bench.track_usage(cluster) as usage:
            until = time.monotonic() + bench.seconds
            while time.monotonic() < until or len(latencies) < 3:
                bench.show_progress(f"listing, {len(latencies)} times so far")
                started = time.perf_counter()
                request_ok(leader.port, "GET", "/v2/keys/list?sorted=true")
                latencies.append((time.perf_counter() - started) * 1000)
        cell = bench.cell("list-sorted", median(latencies))
        cell.p50_ms = cell.value
        cell.p99_ms = max(latencies)
        cell.requests = len(latencies)
        usage.record_in(cell, len(latencies))
        return [cell]


def idle(bench: Bench) -> list[Cell]:
    """Measures the share of one core that three idle members use together."""
    with bench.cluster() as cluster:
        time.sleep(3)  # let the work of starting up finish
        seconds = max(bench.scaled(IDLE_SECONDS), bench.seconds)
        bench.show_progress(f"waiting {seconds} s")
        before = sum(procfs.cpu_seconds(member.pid) for member in cluster.members)
        started = time.monotonic()
        time.sleep(seconds)
        used = sum(procfs.cpu_seconds(member.pid) for member in cluster.members) - before
        return [bench.cell("idle-cpu", used / (time.monotonic() - started) * 100)]


CASES = (
    Case(
        "watchers",
        (
            Row(
                "watchers-time",
                "10,000 watchers of a key: all have one event",
                "ms",
                False,
                times=1.25,
            ),
            Row("watchers-memory", "10,000 watchers: memory used", "MiB", False),
        ),
        watchers,
    ),
    Case(
        "million",
        (
            Row("million-memory", "1,000,000 keys: peak memory while loading", "MiB", False),
            Row("million-pause", "1,000,000 keys: longest pause", "ms", False, limit=50),
            Row("million-restart", "1,000,000 keys: a follower, kill -9 to /health", "s", False),
            Row(
                "million-restart-all", "1,000,000 keys: all members, kill -9 to /health", "s", False
            ),
        ),
        million,
    ),
    Case(
        "list-sorted",
        (Row("list-sorted", "listing 100,000 keys sorted", "ms", False),),
        listing,
    ),
    Case("idle-cpu", (Row("idle-cpu", "idle, all three members", "% of a core", False),), idle),
)
