"""A disk without room: the member says so, serves reads, and keeps what it acknowledged."""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.client import (
    FAILURES,
    agree,
    first_write,
    get,
    leaves,
    put,
    value_of,
    wait_until,
    write,
)
from tests.harness import v3
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.http1 import Response
from tests.harness.processes import Server
from tests.harness.timeouts import PATIENCE
from vard_http.replica.quota import RESERVE_BYTES

ROOM = 2 << 20
"""Bytes that a file of the member may have; with RLIMIT_FSIZE writing fails beyond them."""

VALUE = "v" * 20_000

DISK = 2 * RESERVE_BYTES


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A small file system of its own."""
    mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK}", "none", str(tmp_path)]
    if os.geteuid() or subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("only root outside of a container may mount a file system")
    yield tmp_path
    subprocess.run(["umount", "--lazy", str(tmp_path)], check=True)


def fill(disk: Path, leave: int) -> None:
    """Leave so many bytes free."""
    free = os.statvfs(disk)
    with (disk / "ballast").open("ab") as ballast, contextlib.suppress(OSError):
        os.posix_fallocate(ballast.fileno(), ballast.tell(), free.f_bavail * free.f_frsize - leave)


def attempt(server: Server, method: str, target: str) -> Response:
    with server.connect() as connection:
        return connection.request(method, f"/v2/keys/{target}")


def test_a_nearly_full_disk_refuses_what_adds_until_there_is_space_again(disk: Path) -> None:
    with Server("vard", extra_flags=[f"--data-dir={disk}/data"]) as server:
        server.start()
        write(server, "kept", "1")
        write(server, "leader", "me", ttl=100)
        fill(disk, RESERVE_BYTES // 2)
        wait_until(lambda: attempt(server, "PUT", "more").status == 500, "a write is refused")
        assert b"database space exceeded" in attempt(server, "PUT", "kept").body
        assert attempt(server, "POST", "queue").status == 500
        assert value_of(server, "kept", quorum=True) == "1"
        assert attempt(server, "PUT", "leader?refresh=true&ttl=50").status == 200
        assert attempt(server, "DELETE", "leader").status == 200
        assert get(server, "/health").status == 503
        assert get(server, "/health?exclude=NOSPACE").status == 200
        (disk / "ballast").unlink()
        wait_until(lambda: attempt(server, "PUT", "more").status != 500, "a write succeeds")
        assert get(server, "/health").status == 200


@pytest.mark.parametrize(("size", "count"), [(30_000, 5000), (100_000, 1500)])
def test_one_key_written_again_and_again_does_not_fill_the_disk(
    disk: Path, size: int, count: int
) -> None:
    """Its log is several times the disk, and its history more than the values stored."""
    subprocess.run(["mount", "-o", f"remount,size={160 << 20}", str(disk)], check=True)
    with Server("vard", extra_flags=[f"--data-dir={disk}/data"]) as server:
        server.start()
        with server.connect() as connection:
            for _ in range(count):
                # Some are refused while a snapshot takes its time.
                wait_until(lambda: put(connection, "k", "v" * size).status < 300, "one is taken")
            assert connection.request("DELETE", "/v2/keys/k").status == 200
        for _ in range(2):
            wait_until(lambda: attempt(server, "PUT", "new").status < 300, "a write is taken")
            assert server.terminate() == -signal.SIGTERM
            server.start()


def use_up(server: Server) -> Response:
    """Write what the quota always lets pass until the files have to grow; returns the refusal."""
    with server.connect() as connection:
        for _ in range(5000):
            answer = connection.request("DELETE", "/v2/keys/" + "absent" * 600)
            if answer.status != 404:
                return answer
    raise AssertionError("the disk was never full")


def test_a_member_without_a_free_byte_serves_reads_restarts_and_goes_on(disk: Path) -> None:
    with Server("vard", extra_flags=[f"--data-dir={disk}/data"]) as server:
        server.start()
        for number in range(60):
            write(server, f"k/{number}", VALUE)
            v3.put(server, f"k{number}", VALUE)
        fill(disk, 0)
        assert b"no space left on the disk of this member" in use_up(server).body
        assert "no space left" in v3.ask(server, "kv/deleterange", key=v3.encoded("k0"))["error"]
        assert get(server, "/health").status == 503
        assert server.log().count("the disk is full") == 1
        for end in (server.terminate, server.kill, None):
            assert value_of(server, "k/59", quorum=True) == VALUE
            # After a start, no value is in the cache.
            assert v3.get(server, "k0") == v3.get(server, "k59") == VALUE
            assert get(server, "/vard/backup").status == 200
            if end is not None:
                assert end() in (-signal.SIGTERM, None)
                fill(disk, 0)
                server.start()
        assert attempt(server, "PUT", "more").status == 500
        (disk / "ballast").unlink()
        wait_until(lambda: attempt(server, "PUT", "more").status < 300, "a write succeeds")
        assert server.log().count("disk space is available again") == 1
        assert "Traceback" not in server.log()
        server.restart()
        assert (value_of(server, "more"), v3.get(server, "k0")) == ("", VALUE)


def test_a_leader_without_a_free_byte_gives_way_and_catches_up_later(disk: Path) -> None:
    with contextlib.closing(Cluster("vard", 3)) as cluster:
        full, *others = cluster.servers
        full.extra_flags = (f"--data-dir={disk}/data",)
        cluster.start()
        target = int(full.endpoint.member_id, 16)
        v3.ask(cluster.leader(), "maintenance/transfer-leadership", targetID=str(target))
        write(full, "before", "1")
        fill(disk, 0)
        assert b"no space left" in use_up(full).body
        first_write(others[0], "meanwhile", time.monotonic() + PATIENCE)
        assert value_of(full, "before") == "1"
        assert "no space left" in v3.ask(full, "kv/range", key=v3.encoded("k"))["error"]
        assert "no space left" in v3.ask(full, "kv/deleterange", key=v3.encoded("k"))["error"]
        (disk / "ballast").unlink()
        agree(cluster.servers)
        assert value_of(full, "meanwhile", quorum=True) == "back"


def write_until_the_end(server: Server) -> set[str]:
    """Write until the member hangs up; returns the keys that were acknowledged."""
    acknowledged: set[str] = set()
    try:
        with server.connect() as connection:
            while len(acknowledged) * len(VALUE) < 2 * ROOM:
                key = f"k/{len(acknowledged)}"
                assert put(connection, key, VALUE).status == 201
                acknowledged.add(key)
    except FAILURES:
        return acknowledged
    raise AssertionError("the disk was never full")


def test_a_member_whose_files_may_not_grow_ends_and_loses_nothing() -> None:
    with Server("vard") as server:
        server.limits = {resource.RLIMIT_FSIZE: (ROOM, ROOM)}
        server.start()
        acknowledged = write_until_the_end(server)
        assert server.wait_end() == 1
        last = server.log().splitlines()[-1]
        assert "vard.db: disk I/O error" in last
        assert "Traceback" not in server.log()
        server.limits = {}
        server.start()
        assert acknowledged <= leaves(server, "k").keys()
        write(server, "room", "again")


def test_the_other_members_go_on_without_the_one_whose_files_may_not_grow() -> None:
    with running_cluster("vard", 3) as cluster:
        full = cluster.leader()
        full.kill()
        full.limits = {resource.RLIMIT_FSIZE: (ROOM, ROOM)}
        full.start()
        alive = [server for server in cluster.servers if server is not full]
        with alive[0].connect() as connection:
            for number in range(2 * ROOM // len(VALUE)):
                assert put(connection, f"k/{number}", VALUE).status == 201
        assert full.wait_end() == 1
        full.limits = {}
        full.start()
        agree(cluster.servers)
        assert value_of(full, "k/0") == VALUE
