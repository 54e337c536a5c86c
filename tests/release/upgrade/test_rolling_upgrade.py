"""Upgrades a cluster of the last release under load, one member at a time."""

import random
from contextlib import closing
from pathlib import Path

from loadtest.releases import last_source
from tests.harness.clients import v3
from tests.harness.clients.load import writing
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v2 import wait_converged, write
from tests.harness.samples.upgrade_data import (
    change_keys,
    compact,
    current_revision,
    differences,
    observe,
)
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first
from tests.harness.waiting import wait_until
from vard_http._protobuf.messages import (
    Headed,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from vard_http._replica.disk.snapshotter import RETAINED_LOG_BYTES


def outgrow_log(leader: Server) -> None:
    """Appends more to the log than a leader retains, without changing any key."""
    value = bytes(1 << 20)
    unused = RequestOp(request_put=PutRequest(key=b"unused", value=value))
    with Rpc(leader) as rpc:
        for _ in range(RETAINED_LOG_BYTES // len(value) + 1):
            rpc.call("KV/Txn", TxnRequest(failure=[unused]), Headed)


def test_a_rolling_upgrade_with_snapshots_in_both_directions() -> None:
    release = last_source()
    rng = random.Random(1)
    times: list[int] = []

    def change_and_compact(server: Server) -> None:
        times.extend(change_keys(server, rng, 12))
        compact(server, current_revision(server) - 3)

    def catch_up_by_snapshot(server: Server, source: Path | None, leader: Server) -> None:
        server.terminate()
        change_and_compact(leader)
        outgrow_log(leader)
        snapshots = leader.log().count("snapshot taken")
        while leader.log().count("snapshot taken") < snapshots + 2:
            write(leader, "filler", "")
        server.source = source
        server.start()
        wait_until(lambda: "snapshot installed" in server.log(), "a snapshot is installed")

    with closing(Cluster("vard", 3, [STABLE_LEADER, "--snapshot-count=20"])) as cluster:
        for server in cluster.servers:
            server.source = release
        cluster.start()
        old_leader, new_leader, follower = leader_first(cluster)
        with writing(cluster.servers) as load:
            change_and_compact(old_leader)
            catch_up_by_snapshot(new_leader, None, old_leader)
            target = int(new_leader.endpoint.member_id, 16)
            v3.post_v3(old_leader, "maintenance/transfer-leadership", targetID=str(target))
            assert cluster.leader() is new_leader
            catch_up_by_snapshot(follower, release, new_leader)
            change_and_compact(follower)
            for server in (follower, old_leader):
                server.terminate()
                server.source = None
                server.start()
                change_and_compact(server)
        wait_converged(cluster.servers)
        load.assert_no_write_lost(cluster.servers)
        first, *others = (observe(server, times) for server in cluster.servers)
        assert [differences(first, other) for other in others] == [[], []]
