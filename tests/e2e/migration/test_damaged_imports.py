"""The import of a damaged etcd directory is exact or fails, and so is a restore of a torn file.

etcd's database has no checksums, so the damage spares the inside of its pages.
"""

import contextlib
import io
import itertools
import os
import random
import shutil

import pytest

from tests.e2e.migration.replacement import data_of, start_as
from tests.harness.clients import v2, v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.etcd_files import written as bbolt_file
from tests.harness.servers.processes import Server, etcd_release, start_server
from tests.harness.servers.transfers import run
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.database import open_database
from vard_http._backup.etcd.directory import open_directory
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._cli.main import main
from vard_http._statemachine.mvcc.log.apply import V3Applier

pytestmark = pytest.mark.etcd

WRITES = 120
TRIALS = int(os.environ.get("DAMAGE_TRIALS", "40"))
SECTOR_BYTES = 512
PAGE_BYTES = 4096


def fill(etcd, rng, numbers):
    """Returns the written values by API and key. The database knows nothing of the last writes."""
    written = {}
    for number in numbers:
        api = rng.choice((v2, v3)) if number < WRITES // 2 else v2
        key, value = f"k{number}", rng.randbytes(50).hex()
        (v2.write if api is v2 else v3.put)(etcd, key, value)
        written[api, key] = value
    return written


def damaged(path, rng, old_database):
    """Returns the name of a random damage, and the file's content after it, or None if deleted."""
    content = bytearray(path.read_bytes())
    at = rng.randrange(len(content.rstrip(b"\0")))
    is_database = path.name == "db"
    kind = rng.choice(["delete", "cut", "zero", "zero", "stale" if is_database else "flip"])
    if kind == "cut":
        at |= 1  # A log that is cut between two records looks like one that never had more.
        del content[at:]
    elif kind == "zero":
        size = PAGE_BYTES if is_database else SECTOR_BYTES
        at -= at % size
        content[at : at + size] = bytes(size)
    elif kind == "stale":
        at -= at % PAGE_BYTES
        part = rng.choice((slice(at), slice(at, at + PAGE_BYTES), slice(at, len(old_database))))
        content[part] = old_database[part]
    elif kind == "flip":
        content[at] ^= 1 << rng.randrange(8)
    return f"{kind} at {at} in {path.name}", None if kind == "delete" else content


def trim_log(data):
    """Cuts off the preallocated space of etcd's log, which would only take time."""
    (wal,) = data.glob("member/wal/*.wal")
    wal.write_bytes(wal.read_bytes().rstrip(b"\0") + bytes(PAGE_BYTES))
    return wal


def silently_lost(data, written):
    """Returns the keys that an import lacks, if it has succeeded."""
    with Server("vard") as server:
        cluster = f"--initial-cluster=default={server.endpoint.peer_url}"
        with contextlib.redirect_stderr(io.StringIO()):
            status = main(
                ["import", f"--data-dir={data}", f"--into={server.directory}/data", cluster]
            )
        if status:
            return None
        server.start()
        read = {v2: v2.value_of, v3: v3.get}
        return [key for (api, key), value in written.items() if read[api](server, key) != value]


@pytest.mark.parametrize("snapshot_count", [70, 100_000])
def test_no_damage_costs_a_write_in_silence(snapshot_count):
    rng = random.Random(snapshot_count)
    with start_server("etcd", [f"--snapshot-count={snapshot_count}"]) as etcd:
        data = etcd.directory / "data"
        written = fill(etcd, rng, range(WRITES // 4))
        etcd.terminate()
        old_database = (data / "member/snap/db").read_bytes()
        etcd.start()
        written |= fill(etcd, rng, range(WRITES // 4, WRITES))
        etcd.terminate()
        wal = trim_log(data)
        assert silently_lost(data, written) == []
        losses = {}
        for _ in range(TRIALS):
            path = rng.choice([wal, wal, *sorted(data.glob("member/snap/*"))])
            original = path.read_bytes()
            damage, content = damaged(path, rng, old_database)
            if content is None:
                path.unlink()
            else:
                path.write_bytes(content)
            if lost := silently_lost(data, written):
                losses[damage] = len(lost)
            path.write_bytes(original)
        assert losses == {}


def imported_changes(data):
    """Returns each change of a v3 key that an import has, or None if it fails."""
    rows = MemoryRows()
    try:
        with open_directory(EtcdFiles(data)) as etcd:
            etcd.replay(V3Applier(rows))
    except TransferError:
        return None
    return [(row.revision, row.kv) for row in rows.read(0)]


def with_older_pages(new, old):
    """Yields each file in which one run of pages is as it was in `old`."""
    for start, end in itertools.combinations(range(0, len(old) + 1, PAGE_BYTES), 2):
        first, last = slice(start, start + PAGE_BYTES), slice(end - PAGE_BYTES, end)
        if old[first] != new[first] and old[last] != new[last]:
            yield new[:start] + old[start:end] + new[end:]


def with_fewer_changes(database):
    """Yields each file that lacks one change of a key, or all changes before or after one."""
    with open_database(database) as reader:
        buckets = {name: list(reader.bucket(name)) for name in reader.buckets}
    rows = buckets[b"key"]
    for at in range(len(rows)):
        for kept in (rows[:at] + rows[at + 1 :], rows[:at], rows[at + 1 :]):
            yield bbolt_file(buckets | {b"key": kept})


def assert_exact_or_rejected(data, databases):
    trim_log(data)
    expected = imported_changes(data)
    assert expected
    losses = []
    for content in list(databases):
        (data / "member/snap/db").write_bytes(content)
        if (found := imported_changes(data)) not in (None, expected):
            losses.append(len(set(expected) - set(found)))
    assert losses == []


def use_an_alarm(etcd):
    for action in ("ACTIVATE", "DEACTIVATE"):
        v3.post_v3(etcd, "maintenance/alarm", action=action, memberID="7", alarm="NOSPACE")


@pytest.mark.parametrize("past", [None, v3.enable_auth, use_an_alarm])
def test_a_database_of_several_moments_is_imported_exactly_or_not_at_all(past):
    rng = random.Random(int(os.environ.get("DAMAGE_SEED", "0")))
    with start_server("etcd", ["--bcrypt-cost=4"]) as etcd:
        database = data_of(etcd) / "member/snap/db"
        for number in range(40):  # v2's index passes every revision.
            v2.write(etcd, f"k{number}", "value")
        if past:
            past(etcd)
        versions = []
        for _ in range(3):
            token = v3.log_in(etcd, "root") if past is v3.enable_auth else ""
            for _ in range(rng.randint(4, 12)):
                v3.put(etcd, f"k{rng.randrange(20)}", rng.randbytes(150).hex(), token=token)
            v3.post_v3(etcd, "kv/deleterange", key=v3.to_base64("absent"), token=token)
            v3.post_v3(etcd, "lease/grant", TTL="9000", token=token)
            etcd.terminate()
            versions.append(database.read_bytes())
            if len(versions) < 3:
                etcd.start()
        *older, newest = versions
        mixtures = [content for old in older for content in with_older_pages(newest, old)]
        assert_exact_or_rejected(data_of(etcd), [*mixtures, *with_fewer_changes(database)])


@pytest.mark.parametrize("has_written_v3", [False, True])
def test_the_gaps_that_etcdctl_migrate_leaves_are_no_damage(has_written_v3):
    if etcd_release() > (3, 4):
        pytest.skip("only etcd 3.4 has `etcdctl migrate`")
    with start_server("etcd") as etcd:
        for key in ("a", "b", "_hidden", "a", "directory/c", "d"):
            v2.write(etcd, key, "old")
        etcd.terminate()
        etcdctl("migrate", f"--data-dir={data_of(etcd)}")
        if has_written_v3:
            etcd.start()
            v3.put(etcd, "/b", "new")
            v2.write(etcd, "later", "new")
            etcd.terminate()
        database = data_of(etcd) / "member/snap/db"
        intact = database.read_bytes()
        # Without a later write, nothing shows how far the migration has gone.
        damaged = with_fewer_changes(database) if has_written_v3 else ()
        assert_exact_or_rejected(data_of(etcd), damaged)
        database.write_bytes(intact)
        start_as("vard", etcd)
        assert v3.get(etcd, "/directory/c") == "old"


def test_a_database_that_is_copied_while_etcd_writes_is_not_restored_unasked(tmp_path):
    with start_server("etcd") as etcd:
        fill(etcd, random.Random(0), range(20))
        shutil.copy(etcd.directory / "data/member/snap/db", tmp_path / "db")
    target = ("--data-dir", tmp_path / "new")
    assert "--skip-hash-check" in run("snapshot", "restore", tmp_path / "db", *target, status=1)
    assert "cannot be verified" in run("snapshot", "status", tmp_path / "db", status=1)
