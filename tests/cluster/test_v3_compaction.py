"""Compaction on real processes: deleted keys stay deleted, and the room comes back."""

import grpc
import pytest

from tests.cluster.client import wait_until
from tests.harness.cluster import running_cluster
from tests.harness.processes import start_server
from tests.harness.rpc import Rpc
from tests.harness.v3 import ask
from vard_http.etcdpb import messages as pb

ALL = b"\0"
LARGE_PUT = pb.PutRequest(key=b"k", value=bytes(1_200_000))
QUOTA = ["--quota-backend-bytes", str(16 << 20)]


def test_deleted_keys_stay_deleted_after_a_compaction_and_a_restart():
    with running_cluster("vard", 3) as cluster:
        with Rpc(cluster.leader()) as rpc:
            for _ in range(30):
                puts = [pb.PutRequest(key=b"%03d" % key, value=bytes(4000)) for key in range(100)]
                for call in [rpc.start("KV/Put", put) for put in puts]:
                    call.result()
            rpc.call("KV/DeleteRange", pb.DeleteRangeRequest(ALL, ALL), pb.Headed)
            revision = rpc.call("KV/Put", pb.PutRequest(key=b"x"), pb.Headed).header.revision
            rpc.call("KV/Compact", pb.CompactionRequest(revision), pb.Headed)
            rpc.call("KV/Put", pb.PutRequest(key=b"x"), pb.Headed)
        for server in cluster.servers:
            server.terminate()
            server.start()
        found = [
            ask(server, "kv/range", key="AA==", range_end="AA==") for server in cluster.servers
        ]
        assert [answer["count"] for answer in found] == ["1"] * 3


def fill_until_refused(rpc):
    """Return the last revision that was written."""

    def fill():
        for _ in range(20):
            rpc.call("KV/Put", LARGE_PUT, pb.Headed)

    with pytest.raises(grpc.RpcError, match="database space exceeded"):
        fill()
    get = pb.AlarmRequest(action=pb.AlarmAction.GET)
    wait_until(lambda: rpc.call("Maintenance/Alarm", get, pb.AlarmResponse).alarms, "the alarm")
    return rpc.call("KV/Range", pb.RangeRequest(key=b"x"), pb.Headed).header.revision


def disarm(rpc):
    for alarm in rpc.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms:
        request = pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, alarm.memberID, alarm.alarm)
        rpc.call("Maintenance/Alarm", request, pb.Headed)


@pytest.mark.parametrize("way", ["physical", "defragment", "restart"])
def test_nospace_is_left_by_compacting(way):
    with start_server("vard", QUOTA) as server, Rpc(server) as rpc:
        compaction = pb.CompactionRequest(fill_until_refused(rpc), physical=way == "physical")
        rpc.call("KV/Compact", compaction, pb.Headed)
        if way == "restart":
            server.restart()
        if way != "physical":
            rpc.call("Maintenance/Defragment", pb.Headed(), pb.Headed)
        disarm(rpc)
        for _ in range(10):
            rpc.call("KV/Put", LARGE_PUT, pb.Headed)
