"""Snapshot files whose keys name a lease that the file lacks, as version 0.5 wrote them."""

from __future__ import annotations

import hashlib
from pathlib import Path

from tests.unit.backup.test_bbolt import written
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.backup.etcd import read_snapshot_file
from vard_http.statemachine import ServerMachine
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.etcd_rows import revision_key
from vard_http.v3.pb.administration import StoredLease
from vard_http.v3.pb.messages import KeyValue
from vard_http.v3.pb.protobuf import encode


def write_file(path: Path) -> Path:
    """Key `held` has lease 1, `orphan` the missing lease 0xAB, `freed` had the missing lease 3."""
    leases = ((b"held", 1), (b"orphan", 0xAB), (b"freed", 3), (b"freed", 0))
    changes = [
        (
            revision_key(at),
            encode(KeyValue(key=key, create_revision=at, mod_revision=at, version=1, lease=lease)),
        )
        for at, (key, lease) in enumerate(leases, 2)
    ]
    held = ((1).to_bytes(8, "big"), encode(StoredLease(ID=1, TTL=500)))
    data = written({b"key": changes, b"lease": [held]})
    path.write_bytes(data + hashlib.sha256(data).digest())
    return path


def test_the_keys_are_kept_and_the_lease_is_granted_with_a_notice(tmp_path: Path) -> None:
    content = read_snapshot_file(write_file(tmp_path / "saved.db"))
    part = V3Applier(MemoryRows())
    ServerMachine((part,)).restore(content.chunks())
    leases = {lease.id: (lease.ttl, lease.keys) for lease in part.store.leases}
    assert leases == {1: (500, {b"held"}), 0xAB: (3600, {b"orphan"})}
    assert part.store.revisions.count(b"\0", b"\0") == 3
    (note,) = content.notes
    assert all(word in note for word in ("1 key has", "orphan", "00000000000000ab", "3600 s"))
