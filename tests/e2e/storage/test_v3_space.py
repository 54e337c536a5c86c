"""Checks that a member needs no maintenance to return and account for its disk space."""

import os
from contextlib import suppress
from pathlib import Path

import grpc
import pytest

from tests.harness.clients.load import writing
from tests.harness.clients.rpc import Rpc
from tests.harness.servers.processes import start_server
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages as pb

MIB = 1 << 20
QUOTA = (f"--quota-backend-bytes={8 * MIB}", "--quota-mode=alarm")
LITTLE_RETAINED = ("--snapshot-count=8", f"--history-bytes={MIB}")
"""With these flags, little of the deleted data stays, except in the last 32 MiB of the log."""


def put(rpc, key, size=0):
    request = pb.PutRequest(key=key, value=os.urandom(size))
    return rpc.call("KV/Put", request, pb.Headed).header.revision


def fill(rpc, mebibytes):
    for number in range(mebibytes):
        put(rpc, b"large/%d" % number, MIB)


def delete_and_compact(rpc):
    """Deletes what `fill` wrote and compacts it. It writes nothing else, so NOSPACE allows it."""
    request = pb.DeleteRangeRequest(b"large/", b"large0")
    revision = rpc.call("KV/DeleteRange", request, pb.Headed).header.revision
    rpc.call("KV/Compact", pb.CompactionRequest(revision, physical=True), pb.Headed)


def status(rpc):
    return rpc.call("Maintenance/Status", pb.Headed(), pb.StatusResponse)


def alarms(rpc):
    return rpc.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms


def database_of(server):
    return server.directory / "data" / "vard.db"


def disk_usage(server):
    return sum(path.stat().st_size for path in (server.directory / "data").iterdir())


def files_of(server):
    """Returns the files in the data directory, and all open ones, which may have no name."""
    files = {str(path) for path in (server.directory / "data").iterdir()}
    for descriptor in Path(f"/proc/{server.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            files.add(str(descriptor.readlink()))
    return {file for file in files if "/data/" in file or file.endswith("(deleted)")}


@pytest.mark.ci
def test_the_file_shrinks_by_itself_after_a_deletion_and_a_compaction():
    with start_server("vard", LITTLE_RETAINED) as server, Rpc(server) as rpc:
        kept = pb.PutRequest(key=b"kept", value=os.urandom(100_000))
        fill(rpc, 72)
        rpc.call("KV/Put", kept, pb.Headed)  # Its pages are at the end, so they have to move.
        assert disk_usage(server) > 72 * MIB
        delete_and_compact(rpc)
        wait_until(lambda: disk_usage(server) < 48 * MIB, "the data directory has shrunk")
        server.restart()
        (kv,) = rpc.call("KV/Range", pb.RangeRequest(kept.key), pb.RangeResponse).kvs
        assert kept.value in kv


def test_defragment_under_writes_causes_no_election_and_makes_no_second_file():
    with stable_cluster(*LITTLE_RETAINED) as cluster:
        leader = cluster.leader()
        with Rpc(leader) as rpc:
            fill(rpc, 48)  # This frees too little for the file to shrink by itself.
            delete_and_compact(rpc)
            term = status(rpc).raftTerm
            with writing([leader]) as load:
                load.wait_for(1)
                assert disk_usage(leader) > 48 * MIB
                inode = database_of(leader).stat().st_ino
                files = files_of(leader)
                defragment = rpc.start("Maintenance/Defragment", pb.Headed())
                while not defragment.done():
                    assert files_of(leader) == files
                    put(rpc, b"during")
                defragment.result()
                assert database_of(leader).stat().st_size < 40 * MIB
                load.wait_for(1)
            assert status(rpc).raftTerm == term
        load.assert_no_write_lost([leader])
        assert database_of(leader).stat().st_ino == inode


def test_the_reported_sizes_are_comparable_with_the_quota():
    with start_server("vard", QUOTA) as server, Rpc(server) as rpc:
        for _ in range(200):
            revision = put(rpc, b"k", 20_000)
        assert 200 * 20_000 <= status(rpc).dbSizeInUse <= status(rpc).dbSize < 5 * MIB
        rpc.call("KV/Compact", pb.CompactionRequest(revision, physical=True), pb.Headed)
        assert 20_000 <= status(rpc).dbSizeInUse <= status(rpc).dbSize < 100_000


def exceed_the_quota(rpc):
    with pytest.raises(grpc.RpcError, match="database space exceeded"):
        fill(rpc, 9)
    wait_until(lambda: alarms(rpc), "the alarm")
    assert 7 * MIB <= status(rpc).dbSize <= 8 * MIB


def test_a_follower_that_missed_a_compaction_accepts_a_write_and_raises_no_alarm():
    with stable_cluster(*QUOTA) as cluster:
        follower = cluster.followers()[0]
        with Rpc(cluster.leader()) as leader_rpc, Rpc(follower) as follower_rpc:
            fill(follower_rpc, 7)
            follower.pause()
            delete_and_compact(leader_rpc)
            request = pb.PutRequest(key=b"late", value=bytes(MIB))
            late_put = follower_rpc.start("KV/Put", request)
            follower.resume()
            late_put.result()
            assert not alarms(follower_rpc)


def test_nospace_stays_by_default_and_clears_itself_with_the_flag():
    with (
        start_server("vard", QUOTA) as default_server,
        start_server("vard", [*QUOTA, "--auto-disarm-nospace"]) as disarming_server,
        Rpc(default_server) as default,
        Rpc(disarming_server) as disarming,
    ):
        exceed_the_quota(default)
        delete_and_compact(default)
        # The disarming member runs through the cycle twice, which gives the other time to err.
        for _ in range(2):
            exceed_the_quota(disarming)
            delete_and_compact(disarming)
            wait_until(lambda: not alarms(disarming), "the alarm is disarmed")
            put(disarming, b"k")
        assert alarms(default)
        with pytest.raises(grpc.RpcError, match="database space exceeded"):
            put(default, b"k")
