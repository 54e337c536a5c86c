"""Checks that compaction frees space and does not bring deleted keys back."""

import time

import grpc
import pytest

from tests.harness.clients.rpc import Rpc
from tests.harness.servers.processes import start_server
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages as pb

ALL_KEYS = b"\0"
LARGE_PUT = pb.PutRequest(key=b"k", value=bytes(1_200_000))
QUOTA = ["--quota-backend-bytes", str(16 << 20), "--quota-mode=alarm"]


@pytest.mark.ci
def test_deleted_keys_stay_deleted_after_a_compaction_and_a_restart():
    with stable_cluster() as cluster:
        follower = cluster.followers()[0]
        puts = [pb.PutRequest(key=b"%03d" % key, value=bytes(4096)) for key in range(100)]
        write_all = pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts])
        with Rpc(cluster.leader()) as rpc:
            for _ in range(30):
                rpc.call("KV/Txn", write_all, pb.Headed)
            rpc.call("KV/DeleteRange", pb.DeleteRangeRequest(ALL_KEYS, ALL_KEYS), pb.Headed)
            # The deletions of the compacted revision itself are kept, so one more is written.
            revision = rpc.call("KV/Put", pb.PutRequest(key=b"x"), pb.Headed).header.revision
            rpc.call("KV/Compact", pb.CompactionRequest(revision), pb.Headed)
            time.sleep(1)  # only makes it likely that the compaction is half written
            rpc.call("KV/Put", pb.PutRequest(key=b"x"), pb.Headed)
        assert count_keys(follower) == 1
        follower.terminate()
        follower.start()
        assert [count_keys(server) for server in cluster.servers] == [1, 1, 1]


def count_keys(server):
    with Rpc(server) as rpc:
        request = pb.RangeRequest(ALL_KEYS, ALL_KEYS, count_only=True)
        return rpc.call("KV/Range", request, pb.RangeResponse).count


def fill_until_nospace(rpc):
    """Writes until the NOSPACE alarm is raised, and returns the last revision."""

    def fill():
        for _ in range(20):
            rpc.call("KV/Put", LARGE_PUT, pb.Headed)

    with pytest.raises(grpc.RpcError, match="database space exceeded"):
        fill()
    get = pb.AlarmRequest(action=pb.AlarmAction.GET)
    wait_until(lambda: rpc.call("Maintenance/Alarm", get, pb.AlarmResponse).alarms, "the alarm")
    return rpc.call("KV/Range", pb.RangeRequest(key=b"x"), pb.Headed).header.revision


def disarm_alarms(rpc):
    for alarm in rpc.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms:
        request = pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, alarm.memberID, alarm.alarm)
        rpc.call("Maintenance/Alarm", request, pb.Headed)


@pytest.mark.parametrize(
    "method", [pytest.param("physical", marks=pytest.mark.smoke), "defragment", "restart"]
)
def test_compaction_recovers_from_nospace(method):
    with start_server("vard", QUOTA) as server, Rpc(server) as rpc:
        compaction = pb.CompactionRequest(fill_until_nospace(rpc), physical=method == "physical")
        rpc.call("KV/Compact", compaction, pb.Headed)
        if method == "restart":
            server.restart()
        if method != "physical":
            rpc.call("Maintenance/Defragment", pb.Headed(), pb.Headed)
        disarm_alarms(rpc)
        for _ in range(10):
            rpc.call("KV/Put", LARGE_PUT, pb.Headed)
