"""Kills a follower while it receives a snapshot with v3 rows.

The members must run with truncation.SNAPSHOT_COUNT.
"""

from contextlib import suppress

from tests.harness.clients import v3
from tests.harness.clients.v2 import wait_converged, write
from tests.harness.servers.truncation import truncate_log
from tests.harness.waiting import wait_until

_VALUES = 80
_VALUE_BYTES = 500_000


def fall_behind(follower, leader):
    """Kills `follower`, and writes so much that it needs a large snapshot."""
    for value in ("old", "new"):
        write(leader, "both", value)
        revision = v3.put(leader, "both", value)
        if follower.alive:
            wait_converged([follower, leader])
            follower.kill()
    for number in range(_VALUES):
        v3.put(leader, f"large/{revision}/{number}", str(number).ljust(_VALUE_BYTES, "v"))
    truncate_log(leader)


def kill_in_transfer(follower, share):
    """Starts `follower`, and kills it once it has stored this share of the missing values."""
    data = follower.directory / "data"
    target = (data / "vard.db").stat().st_size + share * _VALUES * _VALUE_BYTES
    transfers = follower.log().count("receiving a snapshot")

    def has_stored():
        with suppress(FileNotFoundError):
            size = sum(path.stat().st_size for path in (data / "vard.db", *data.glob("*.db.new")))
            return size > target and follower.log().count("receiving a snapshot") > transfers

    follower.spawn()
    wait_until(has_stored, "a part of the snapshot is stored", interval=0.001)
    follower.kill()


def assert_same_data(follower, leader):
    wait_converged([follower, leader])
    hashes = [v3.post_v3(server, "maintenance/hashkv")["hash"] for server in (follower, leader)]
    assert hashes[0] == hashes[1]
    assert v3.get(follower, "both", serializable=True) == "new"
    assert not list(follower.directory.glob("data/vard.db.new*"))
