"""Checks that a member with a full disk reports it, serves reads and loses no write."""

import contextlib
import resource
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.clients import v3
from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import (
    CONNECTION_ERRORS,
    get,
    list_keys,
    put,
    value_of,
    wait_converged,
    write,
    write_with_retry,
)
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.disks import fill_disk, small_disk
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until
from vard_http._replica.disk.quota import RESERVE_BYTES

MAX_FILE_BYTES = 2 << 20
"""With this RLIMIT_FSIZE, a write that would make a file larger fails."""

VALUE = "v" * 20_000

DISK_BYTES = 2 * RESERVE_BYTES


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with small_disk(tmp_path, DISK_BYTES):
        yield tmp_path


def request_key(server: Server, method: str, target: str) -> Response:
    """Sends a request without a body for /v2/keys/`target`."""
    with server.connect() as connection:
        return connection.request(method, f"/v2/keys/{target}")


@pytest.mark.ci
def test_a_nearly_full_disk_rejects_new_data_until_space_is_freed(disk: Path) -> None:
    with Server("vard", extra_flags=[f"--data-dir={disk}/data"]) as server:
        server.start()
        write(server, "kept", "1")
        write(server, "leader", "me", ttl=100)
        fill_disk(disk, RESERVE_BYTES // 2)
        wait_until(lambda: request_key(server, "PUT", "more").status == 500, "a write is rejected")
        assert b"database space exceeded" in request_key(server, "PUT", "kept").body
        assert request_key(server, "POST", "queue").status == 500
        assert value_of(server, "kept", quorum=True) == "1"
        assert request_key(server, "PUT", "leader?refresh=true&ttl=50").status == 200
        assert request_key(server, "DELETE", "leader").status == 200
        assert get(server, "/health").status == 503
        assert get(server, "/health?exclude=NOSPACE").status == 200
        (disk / "ballast").unlink()
        wait_until(lambda: request_key(server, "PUT", "more").status != 500, "a write succeeds")
        assert get(server, "/health").status == 200


@pytest.mark.parametrize(("size", "count"), [(30_000, 5000), (100_000, 1500)])
def test_overwriting_one_key_does_not_fill_the_disk(disk: Path, size: int, count: int) -> None:
    """The writes add up to more log than the disk holds, and to more history than live data."""
    subprocess.run(["mount", "-o", f"remount,size={160 << 20}", str(disk)], check=True)
    with Server("vard", extra_flags=[f"--data-dir={disk}/data"]) as server:
        server.start()
        with server.connect() as connection:
            for _ in range(count):
                # Some writes are rejected while a snapshot is in progress.
                wait_until(
                    lambda: put(connection, "k", "v" * size).status < 300, "a write succeeds"
                )
            assert connection.request("DELETE", "/v2/keys/k").status == 200
        for _ in range(2):
            wait_until(lambda: request_key(server, "PUT", "new").status < 300, "a write succeeds")
            assert server.terminate() == -signal.SIGTERM
            server.start()


def write_until_rejected(server: Server) -> Response:
    """Sends deletes, which the quota never blocks, until the log cannot grow. Returns the error."""
    with server.connect() as connection:
        for _ in range(5000):
            response = connection.request("DELETE", "/v2/keys/" + "absent" * 600)
            if response.status != 404:
                return response
    raise AssertionError("the disk was never full")


def test_a_member_with_a_full_disk_serves_reads_restarts_and_recovers(disk: Path) -> None:
    with Server("vard", extra_flags=[f"--data-dir={disk}/data"]) as server:
        server.start()
        for number in range(60):
            write(server, f"k/{number}", VALUE)
            v3.put(server, f"k{number}", VALUE)
        fill_disk(disk, 0)
        assert b"no space left on the disk of this member" in write_until_rejected(server).body
        assert (
            "no space left" in v3.post_v3(server, "kv/deleterange", key=v3.to_base64("k0"))["error"]
        )
        assert get(server, "/health").status == 503
        assert server.log().count("the disk is full") == 1
        for stop in (server.terminate, server.kill, None):
            assert value_of(server, "k/59", quorum=True) == VALUE
            # After a start, no value is in the cache.
            assert v3.get(server, "k0") == v3.get(server, "k59") == VALUE
            assert get(server, "/vard/backup").status == 200
            if stop is not None:
                assert stop() in (-signal.SIGTERM, None)
                fill_disk(disk, 0)
                server.start()
        assert request_key(server, "PUT", "more").status == 500
        (disk / "ballast").unlink()
        wait_until(lambda: request_key(server, "PUT", "more").status < 300, "a write succeeds")
        assert server.log().count("disk space is available again") == 1
        assert "Traceback" not in server.log()
        server.restart()
        assert (value_of(server, "more"), v3.get(server, "k0")) == ("", VALUE)


def test_a_leader_with_a_full_disk_steps_down_and_catches_up_later(disk: Path) -> None:
    with contextlib.closing(Cluster("vard", 3)) as cluster:
        full, *others = cluster.servers
        full.extra_flags = (f"--data-dir={disk}/data",)
        cluster.start()
        target = int(full.endpoint.member_id, 16)
        v3.post_v3(cluster.leader(), "maintenance/transfer-leadership", targetID=str(target))
        write_with_retry(full, "before", "1")
        fill_disk(disk, 0)
        assert b"no space left" in write_until_rejected(full).body
        write_with_retry(others[0], "during", "outage")
        assert value_of(full, "before") == "1"
        assert "no space left" in v3.post_v3(full, "kv/range", key=v3.to_base64("k"))["error"]
        assert "no space left" in v3.post_v3(full, "kv/deleterange", key=v3.to_base64("k"))["error"]
        (disk / "ballast").unlink()
        wait_converged(cluster.servers)
        assert value_of(full, "during", quorum=True) == "outage"


def write_until_exit(server: Server) -> set[str]:
    """Writes until the member closes the connection, and returns the acknowledged keys."""
    acknowledged: set[str] = set()
    try:
        with server.connect() as connection:
            while len(acknowledged) * len(VALUE) < 2 * MAX_FILE_BYTES:
                key = f"k/{len(acknowledged)}"
                assert put(connection, key, VALUE).status == 201
                acknowledged.add(key)
    except CONNECTION_ERRORS:
        return acknowledged
    raise AssertionError("the disk was never full")


def test_a_member_at_its_file_size_limit_exits_and_loses_nothing() -> None:
    with Server("vard") as server:
        server.limits = {resource.RLIMIT_FSIZE: (MAX_FILE_BYTES, MAX_FILE_BYTES)}
        server.start()
        acknowledged = write_until_exit(server)
        assert server.wait_end() == 1
        last = server.log().splitlines()[-1]
        assert "vard.db: disk I/O error" in last
        assert "Traceback" not in server.log()
        server.limits = {}
        server.start()
        assert acknowledged <= list_keys(server, "k").keys()
        write(server, "writable", "again")


def test_the_cluster_survives_a_member_at_its_file_size_limit() -> None:
    with stable_cluster() as cluster:
        leader, full, _ = leader_first(cluster)
        full.kill()
        full.limits = {resource.RLIMIT_FSIZE: (MAX_FILE_BYTES, MAX_FILE_BYTES)}
        full.start()
        with leader.connect() as connection:
            for number in range(2 * MAX_FILE_BYTES // len(VALUE)):
                assert put(connection, f"k/{number}", VALUE).status == 201
        assert full.wait_end() == 1
        full.limits = {}
        full.start()
        wait_converged(cluster.servers)
        assert value_of(full, "k/0") == VALUE
