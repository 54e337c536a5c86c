"""What etcdctl's v3 client does with files, between two clusters, or for minutes."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.client import wait_until, write
from tests.cluster.secure import Authority
from tests.cluster.transfers import cluster_created_by, only
from tests.compat.etcdctl import Outcome
from tests.compat.etcdctl_commands import ctl
from tests.compat.etcdctl_v3 import EtcdctlV3
from tests.compat.https import https_server
from tests.compat.test_etcdctl_dns import KINDS
from tests.harness.processes import Kind, Server, start_server
from tests.harness.timeouts import PATIENCE
from tests.harness.v3 import get, put
from tests.unit.backup.support import files

pytestmark = pytest.mark.etcd

SNAPSHOTS = (
    "snapshot save {made}/s.db",
    "snapshot status {made}/s.db",
    "snapshot status {made}/s.db -w json",
    "snapshot status {made}/none",
    "snapshot restore {made}/s.db --data-dir {made}/plain",
    "snapshot restore {made}/s.db --data-dir {made}/plain",
    "snapshot restore {made}/s.db --skip-hash-check --data-dir {data} --wal-dir {made}/wal "
    "--name {name} --initial-cluster {name}={peer} --initial-advertise-peer-urls {peer} "
    "--initial-cluster-token etcd-cluster",
    "defrag --data-dir {data}",
)
MIGRATIONS = (
    "migrate --data-dir {data} --wal-dir {data}/member/wal --no-ttl",
    "migrate --data-dir {data} --transformer=/bin/true",
)
MIRRORS = (
    ("make-mirror --prefix a/ {target}", "a/1"),
    ("make-mirror --prefix a/ --dest-prefix b/ {target}", "b/1"),
    ("make-mirror --prefix a/ --no-dest-prefix {target}", "1"),
)
SECURE_MIRROR = (
    "make-mirror --dest-insecure-transport=false --dest-cacert {ca} --dest-cert {cert} "
    "--dest-key {key} {target}"
)
CHECKS = (
    "check datascale --load=s --prefix=/scale/ --auto-compact --auto-defrag",
    "check perf --load=s --prefix=/perf/ --auto-compact --auto-defrag",
)
COMMANDS = (*SNAPSHOTS, *MIGRATIONS, *(line for line, _ in MIRRORS), SECURE_MIRROR, *CHECKS)


def _told(outcome: Outcome, directory: Path) -> tuple[int, str]:
    """Status and stdout; on stderr are times."""
    text = "".join(outcome.stdout).replace(str(directory), "<directory>")
    return outcome.status, re.sub(
        r'^[0-9a-f]{1,8}, |"(?:hash|totalSize)":\d+', "<of this file>", text
    )


def _snapshots(kind: Kind, made: Path) -> Iterator[object]:
    """What the commands tell of a member of this kind, and what an etcd then has."""
    made.mkdir()
    with start_server(kind) as server, Server("etcd") as etcd:
        put(server, "a", "1")
        own, data = etcd.endpoint, etcd.directory / "data"
        named = {"made": made, "data": data, "name": own.name, "peer": own.peer_url}
        etcdctl = EtcdctlV3([server])
        for line in SNAPSHOTS:
            yield _told(etcdctl.run(ctl(line.format(**named))), made)
        etcd.extra_flags = (f"--wal-dir={made}/wal",)
        etcd.start()
        yield get(etcd, "a")


def test_snapshots(tmp_path: Path) -> None:
    vard, etcd = (list(_snapshots(kind, tmp_path / kind)) for kind in KINDS)
    assert vard == etcd
    assert vard[-1] == "1"


def test_what_etcdctl_migrates_from_v2_to_v3_in_etcds_directory_is_imported() -> None:
    with start_server("etcd") as etcd:
        write(etcd, "a", "1")
        write(etcd, "brief", "2", ttl=600)
        etcd.terminate()
        data = etcd.directory / "data"
        for line, status in zip(MIGRATIONS, (0, 0), strict=True):
            assert EtcdctlV3([etcd]).run(ctl(line.format(data=data))).status == status
        with cluster_created_by(1, "import", "--data-dir", data) as new:
            assert get(only(new), "/a") == "1"
            assert get(only(new), "/brief") is None


def test_our_data_is_not_in_etcds_format_and_stays_as_it_is() -> None:
    with start_server("vard") as server:
        server.terminate()
        data = server.directory / "data"
        before = files(data)
        for line in (*MIGRATIONS, "defrag --data-dir {data}"):
            outcome = EtcdctlV3([server]).run(ctl(line.format(data=data)))
            assert outcome.status > 0
            assert f"{data}/member/snap" in "".join(outcome.stderr)
        assert files(data) == before


def _mirror(source: Server, target: Server, line: str, key: str) -> None:
    """Run the command until what was there, and what comes then, is at `key`."""
    put(source, "a/1", "old")
    with EtcdctlV3([source]).start(ctl(line)) as process:
        try:
            for value in ("old", "new"):
                put(source, "a/1", value)
                wait_until(lambda value=value: get(target, key) == value, line)  # type: ignore[misc]  # mypy cannot type the default
        finally:
            process.kill()


@pytest.mark.parametrize(("source", "target"), [("vard", "etcd"), ("etcd", "vard")])
def test_mirrors(source: Kind, target: Kind, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    client = authority.issue("client")
    named = {"ca": authority.ca_file, "cert": client.cert_file, "key": client.key_file}
    with start_server(source) as old, https_server(target, authority) as new:
        for line, key in MIRRORS:
            _mirror(old, new, line.format(target=new.endpoint.client_url), key)
        put(new, "a/1", "other")
        _mirror(old, new, SECURE_MIRROR.format(target=new.https_url, **named), "a/1")


@pytest.mark.skipif(
    "ETCDCTL_CHECKS" not in os.environ,
    reason="they write for a minute, and judge the machine; ETCDCTL_CHECKS=1 runs them",
)
@pytest.mark.parametrize("line", CHECKS)
def test_checks(line: str) -> None:
    for kind in KINDS:
        with start_server(kind) as server, EtcdctlV3([server]).start(ctl(line)) as process:
            said, _ = process.communicate(timeout=3 * PATIENCE)
            assert process.returncode == 0, said
            assert "PASS" in said
            assert "FAIL" not in said
