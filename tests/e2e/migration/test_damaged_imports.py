"""The import of a damaged etcd directory is exact or fails, and so is a restore of a torn file.

etcd's database has no checksums, so the damage spares the inside of its pages.
"""

import contextlib
import io
import os
import random
import shutil

import pytest

from tests.harness.clients import v2, v3
from tests.harness.samples.etcd_files import written as bbolt_file
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import run
from vard_http._backup.etcd.database import open_database
from vard_http._cli.main import main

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
        (wal,) = data.glob("member/wal/*.wal")
        # Most of the file is preallocated space, which would only take time.
        wal.write_bytes(wal.read_bytes().rstrip(b"\0") + bytes(PAGE_BYTES))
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


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_a_database_that_lacks_any_revision_is_rejected(lost):
    with start_server("etcd") as etcd:
        for number in range(3):
            v3.put(etcd, f"k{number}", "value")
        etcd.terminate()
        data = etcd.directory / "data"
        database = data / "member/snap/db"
        with open_database(database) as reader:
            buckets = {name: list(reader.bucket(name)) for name in reader.buckets}
        database.write_bytes(bbolt_file(buckets))
        assert silently_lost(data, {(v3, "k2"): "value"}) == []
        buckets[b"key"].pop(lost)
        database.write_bytes(bbolt_file(buckets))
        assert silently_lost(data, {(v3, "k2"): "value"}) is None


def test_a_database_that_is_copied_while_etcd_writes_is_not_restored_unasked(tmp_path):
    with start_server("etcd") as etcd:
        fill(etcd, random.Random(0), range(20))
        shutil.copy(etcd.directory / "data/member/snap/db", tmp_path / "db")
    target = ("--data-dir", tmp_path / "new")
    assert "--skip-hash-check" in run("snapshot", "restore", tmp_path / "db", *target, status=1)
    assert "cannot be verified" in run("snapshot", "status", tmp_path / "db", status=1)
