"""Restores a snapshot whose keys refer to a missing lease, as version 0.5 could write."""

from pathlib import Path

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.etcd_files import write_file
from vard_http._backup.etcd.snapshot_file import read_snapshot_file
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc.log.apply import V3Applier


def test_the_keys_are_kept_and_the_lease_is_granted_with_a_notice(tmp_path: Path) -> None:
    content = read_snapshot_file(write_file(tmp_path / "saved.db"))
    applier = V3Applier(MemoryRows())
    ServerMachine((applier,)).restore(content.chunks())
    leases = {lease.id: (lease.ttl, lease.keys) for lease in applier.store.leases}
    assert leases == {1: (500, {b"held"}), 0xAB: (3600, {b"orphan"})}
    assert applier.store.revisions.count(b"\0", b"\0") == 3
    (note,) = content.notes
    assert all(word in note for word in ("1 key has", "orphan", "00000000000000ab", "3600 s"))
