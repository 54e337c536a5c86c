"""Tests that move v3 data between etcd and vard_http as snapshot files and data directories."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.etcd_tools import etcdctl, restore_snapshot
from tests.harness.clients.v3 import add_users, get, log_in, post_v3, put, to_base64
from tests.harness.samples.etcd_files import write_file
from tests.harness.servers.processes import Server, etcd_release, start_server
from tests.harness.servers.transfers import cluster_created_by, import_keys, only

pytestmark = pytest.mark.etcd

KEYS = int(os.environ.get("SNAPSHOT_KEYS", "100"))
"""This must be a multiple of 100."""

ALL = {"key": "AA==", "range_end": "AA=="}


def fill(server: Server) -> int:
    """Creates keys with history, leases, users, a deletion, a compaction and a large value.

    Returns the revision at which the large value was written.
    """
    for lease in ("1", "2"):
        post_v3(server, "lease/grant", ID=lease, TTL="6000")
    for value in ("old", "newer", "newest"):
        for first in range(0, KEYS, 100):
            puts = [
                {"key": to_base64(f"k{number}"), "value": to_base64(value), "lease": number % 3}
                for number in range(first, first + 100)
            ]
            post_v3(server, "kv/txn", success=[{"request_put": put} for put in puts])
    post_v3(server, "kv/deleterange", key=to_base64("k5"))
    middle = put(server, "large", "x" * 300_000)
    post_v3(server, "kv/compaction", revision=str(middle - KEYS // 100 - 2))
    put(server, "large", "small")
    add_users(server)
    return middle


def content(server: Server, revision: int) -> list[Any]:
    """Returns the keys now and at `revision`, the keys of each lease, the users and the KV hash."""
    ranges = [post_v3(server, "kv/range", **ALL, revision=str(at))["kvs"] for at in (0, revision)]
    held = [post_v3(server, "lease/timetolive", ID=lease, keys=True)["keys"] for lease in (1, 2)]
    users = [post_v3(server, "auth/user/get", name=name)["roles"] for name in ("root", "u")]
    endpoint = ("--endpoints", server.endpoint.client_url)
    (hashed,) = json.loads(etcdctl(*endpoint, "endpoint", "hashkv", "--write-out=json"))
    hashes = [hashed["HashKV"][name] for name in ("hash", "compact_revision")]
    return [*ranges, [sorted(keys) for keys in held], users, hashes]


@pytest.mark.ci
def test_etcd_restores_a_snapshot_saved_from_vard(tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    with start_server("vard") as vard:
        middle = fill(vard)
        etcdctl("--endpoints", vard.endpoint.client_url, "snapshot", "save", file)
        expected = content(vard, middle)
    if etcd_release() < (3, 6):
        status = json.loads(etcdctl("snapshot", "status", file, "--write-out=json"))
        assert status["revision"] == middle + 1
    with Server("etcd") as etcd:
        restore_snapshot(file, etcd.directory / "data")
        etcd.start()
        assert content(etcd, middle) == expected
        assert put(etcd, "new", "1") == middle + 2
        assert get(etcd, "new") == "1"
        assert "error" not in post_v3(etcd, "auth/enable")
        token = log_in(etcd, "u")
        assert "error" not in post_v3(etcd, "kv/put", token=token, key=to_base64("a"))
        assert "error" in post_v3(etcd, "kv/put", token=token, key=to_base64("b"))


@pytest.mark.ci
def test_vard_restores_a_snapshot_saved_from_etcd(tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    with start_server("etcd") as etcd:
        middle = fill(etcd)
        etcdctl("--endpoints", etcd.endpoint.client_url, "snapshot", "save", file)
        expected = content(etcd, middle)
    with cluster_created_by(1, "restore", file) as new:
        assert content(only(new), middle) == expected
        assert put(only(new), "new", "1") == middle + 2


@pytest.mark.parametrize("end", ["kill", "terminate"])
def test_a_stopped_etcd_is_imported_with_its_v3_keys_and_users(end: str) -> None:
    """The last writes to a killed etcd are only in its WAL."""
    with start_server("etcd") as etcd:
        middle = fill(etcd)
        expected = content(etcd, middle)
        getattr(etcd, end)()
        with cluster_created_by(1, "import", "--data-dir", etcd.directory / "data") as new:
            assert content(only(new), middle) == expected


@pytest.mark.ci
def test_a_key_whose_lease_is_missing_in_etcd_is_imported(tmp_path: Path) -> None:
    with Server("etcd") as etcd, start_server("vard") as vard:
        restore_snapshot(write_file(tmp_path / "saved.db"), etcd.directory / "data")
        etcd.start()
        assert "1 key has a lease that the source lacks: orphan" in import_keys(etcd, vard)
        left = post_v3(vard, "lease/timetolive", ID=0xAB, keys=True)
        assert (left["grantedTTL"], left["keys"]) == ("3600", [to_base64("orphan")])
