"""Tests of etcdctl's v3 commands snapshot, migrate, defrag, make-mirror and check."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.compat.comparison import KINDS
from tests.e2e.compat.etcdctl import Outcome, ctl
from tests.e2e.compat.etcdctl_v3 import EtcdctlV3
from tests.e2e.compat.etcdctl_v3_commands import CHECKS, MIGRATIONS, MIRRORS, SNAPSHOTS, TLS_MIRROR
from tests.e2e.compat.https import client_files, https_server
from tests.harness.clients.v2 import write
from tests.harness.clients.v3 import get, put
from tests.harness.samples.backup_content import files
from tests.harness.servers.processes import Kind, Server, start_server
from tests.harness.servers.secure import Authority
from tests.harness.servers.transfers import cluster_created_by, only
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.etcd


def _normalize(outcome: Outcome, directory: Path) -> tuple[int, str]:
    """Returns the status and stdout without paths, hashes and sizes. stderr has timestamps."""
    stdout = "".join(outcome.stdout).replace(str(directory), "<directory>")
    stdout = re.sub(r'^[0-9a-f]{1,8}, |"(?:hash|totalSize)":\d+', "<file specific>", stdout)
    return outcome.status, stdout


def _save_and_restore(kind: Kind, directory: Path) -> Iterator[object]:
    """Restores a snapshot of a `kind` member into etcd.

    Yields the outcome of each command, and finally the value that the restored etcd returns.
    """
    directory.mkdir()
    with start_server(kind) as server, Server("etcd") as etcd:
        put(server, "a", "1")
        placeholders = {
            "directory": directory,
            "data": etcd.directory / "data",
            "name": etcd.endpoint.name,
            "peer": etcd.endpoint.peer_url,
        }
        etcdctl = EtcdctlV3([server])
        for line in SNAPSHOTS:
            yield _normalize(etcdctl.run(ctl(line.format(**placeholders))), directory)
        etcd.extra_flags = (f"--wal-dir={directory}/wal",)
        etcd.start()
        yield get(etcd, "a")


def test_snapshot_commands_match_etcd(tmp_path: Path) -> None:
    vard, etcd = (list(_save_and_restore(kind, tmp_path / kind)) for kind in KINDS)
    assert vard == etcd
    assert vard[-1] == "1"


def test_etcd_directory_can_be_imported_after_migrate() -> None:
    with start_server("etcd") as etcd:
        write(etcd, "a", "1")
        write(etcd, "brief", "2", ttl=600)
        etcd.terminate()
        data = etcd.directory / "data"
        for line in MIGRATIONS:
            assert EtcdctlV3([etcd]).run(ctl(line.format(data=data))).status == 0
        with cluster_created_by(1, "import", "--data-dir", data) as new:
            assert get(only(new), "/a") == "1"
            assert get(only(new), "/brief") is None


def test_offline_commands_fail_on_a_vard_http_directory_and_leave_it_unchanged() -> None:
    with start_server("vard") as server:
        server.terminate()
        data = server.directory / "data"
        before = files(data)
        for line in (*MIGRATIONS, "defrag --data-dir {data}"):
            outcome = EtcdctlV3([server]).run(ctl(line.format(data=data)))
            assert outcome.status > 0
            assert f"{data}/member/snap" in "".join(outcome.stderr)
        assert files(data) == before


def _check_mirror(source: Server, target: Server, line: str, key: str) -> None:
    """Checks that `line` copies both the existing value and a later update to `key`."""
    put(source, "a/1", "old")
    with EtcdctlV3([source]).start(ctl(line)) as process:
        try:
            wait_until(lambda: get(target, key) == "old", line)
            put(source, "a/1", "new")
            wait_until(lambda: get(target, key) == "new", line)
        finally:
            process.kill()


@pytest.mark.parametrize(("source", "target"), [("vard", "etcd"), ("etcd", "vard")])
def test_make_mirror_copies_keys(source: Kind, target: Kind, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    with start_server(source) as origin, https_server(target, authority) as mirror:
        for line, key in MIRRORS:
            _check_mirror(origin, mirror, line.format(target=mirror.endpoint.client_url), key)
        put(mirror, "a/1", "other")
        line = TLS_MIRROR.format(target=mirror.https_url, **client_files(authority))
        _check_mirror(origin, mirror, line, "a/1")


@pytest.mark.skipif(
    "ETCDCTL_CHECKS" not in os.environ,
    reason="these benchmarks take a minute and depend on the machine; set ETCDCTL_CHECKS=1",
)
@pytest.mark.parametrize("line", CHECKS)
def test_check_commands_pass(line: str) -> None:
    for kind in KINDS:
        with start_server(kind) as server, EtcdctlV3([server]).start(ctl(line)) as process:
            output, _ = process.communicate(timeout=3 * TIMEOUT_SECONDS)
            assert process.returncode == 0, output
            assert "PASS" in output
            assert "FAIL" not in output
