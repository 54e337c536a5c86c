"""The import of a damaged etcd directory is exact, warns or fails.

etcd's database has no checksums, so the damage spares the inside of its pages.
"""

import contextlib
import io
import random

import pytest

from tests.harness.clients import v2, v3
from tests.harness.servers.processes import Server, start_server
from vard_http._cli.main import main

pytestmark = pytest.mark.etcd

WRITES = 120
TRIALS = 25
SECTOR_BYTES = 512
PAGE_BYTES = 4096


def fill(etcd, rng):
    """Returns the written values by API and key. The database knows nothing of the last writes."""
    written = {}
    for number in range(WRITES):
        api = rng.choice((v2, v3)) if number < WRITES // 2 else v2
        key, value = f"k{number}", rng.randbytes(50).hex()
        (v2.write if api is v2 else v3.put)(etcd, key, value)
        written[api, key] = value
    return written


def damaged(path, rng):
    """Returns the name of a random damage, and the file's content after it, or None if deleted."""
    content = bytearray(path.read_bytes())
    at = rng.randrange(len(content.rstrip(b"\0")))
    is_database = path.name == "db"
    kind = rng.choice(["delete", "cut", "zero", "zero", *([] if is_database else ["flip"])])
    if kind == "cut":
        del content[at:]
    elif kind == "zero":
        size = PAGE_BYTES if is_database else SECTOR_BYTES
        at -= at % size
        content[at : at + size] = bytes(size)
    elif kind == "flip":
        content[at] ^= 1 << rng.randrange(8)
    return f"{kind} at {at} in {path.name}", None if kind == "delete" else content


def silently_lost(data, written):
    """Returns the keys that an import lacks, if it has succeeded without a warning."""
    with Server("vard") as server:
        cluster = f"--initial-cluster=default={server.endpoint.peer_url}"
        with contextlib.redirect_stderr(io.StringIO()) as output:
            status = main(
                ["import", f"--data-dir={data}", f"--into={server.directory}/data", cluster]
            )
        if status or "warning" in output.getvalue() or "only v2 data" in output.getvalue():
            return None
        server.start()
        read = {v2: v2.value_of, v3: v3.get}
        return [key for (api, key), value in written.items() if read[api](server, key) != value]


@pytest.mark.parametrize("snapshot_count", [70, 100_000])
def test_no_damage_costs_a_write_in_silence(snapshot_count):
    rng = random.Random(snapshot_count)
    with start_server("etcd", [f"--snapshot-count={snapshot_count}"]) as etcd:
        written = fill(etcd, rng)
        etcd.terminate()
        data = etcd.directory / "data"
        (wal,) = data.glob("member/wal/*.wal")
        # Most of the file is preallocated space, which would only take time.
        wal.write_bytes(wal.read_bytes().rstrip(b"\0") + bytes(PAGE_BYTES))
        assert silently_lost(data, written) == []
        losses = {}
        for _ in range(TRIALS):
            path = rng.choice([wal, wal, *sorted(data.glob("member/snap/*"))])
            original = path.read_bytes()
            damage, content = damaged(path, rng)
            if content is None:
                path.unlink()
            else:
                path.write_bytes(content)
            if lost := silently_lost(data, written):
                losses[damage] = len(lost)
            path.write_bytes(original)
        assert losses == {}
