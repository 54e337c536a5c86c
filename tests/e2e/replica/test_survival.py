"""Causes three accidents of docs/reference/survival.md on vard_http and on etcd."""

import pytest

from tests.e2e.faults.proxied_cluster import proxied_cluster
from tests.e2e.replica.repeated_puts import repeated_puts
from tests.harness.clients.v2 import value_of, write
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.repairs import EXISTING, REJOIN, assert_healthy, wipe
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import v3


@pytest.mark.ci
def test_a_member_repairs_itself_after_a_lost_disk():
    with running_cluster("vard", 3, [STABLE_LEADER, REJOIN]) as cluster:
        leader, _, victim = leader_first(cluster)
        write(leader, "key", "kept")
        wipe(victim)
        victim.spawn()
        assert_healthy(cluster.servers)
        assert value_of(victim, "key") == "kept"


@pytest.mark.etcd
@pytest.mark.parametrize("flags", [[], [EXISTING]])
def test_a_member_of_etcd_exits_after_a_lost_disk(flags):
    with running_cluster("etcd", 3) as cluster:
        victim = cluster.followers()[0]
        write(victim, "key", "kept")
        wipe(victim)
        victim.extra_flags = flags
        victim.spawn()
        assert victim.wait_end() != 0
        assert ("Was the raft log" if flags else "already been bootstrapped") in victim.log()


@pytest.mark.parametrize(
    ("kind", "restored"), [("vard", [b"kept"]), pytest.param("etcd", [], marks=pytest.mark.etcd)]
)
def test_a_compacted_deletion_can_be_undone_only_with_a_key_history(kind, restored):
    with start_server(kind) as server:
        url = server.endpoint.client_url
        with v3.Client(url, timeout=TIMEOUT_SECONDS) as client:
            revision = client.put("/app/key", "kept")
            client.delete("/app/", prefix=True)
            client.compact(client.put("/other", ""), physical=True)

            undo = ["--endpoints", url, "undo", "--v3", "--yes", f"/app/@{revision}"]
            result = run_with_environment(undo, {})

            assert [kv.value for kv in client.range("/app/")] == restored
            assert restored or "compacted" in result.err


@pytest.mark.ci
def test_in_a_partial_partition_the_member_that_reaches_all_takes_over_and_all_serve():
    with proxied_cluster("vard", 3, ["--election-timeout=2000"]) as cluster:
        leader, connected, cut_off = leader_first(cluster)
        with repeated_puts(leader) as at_leader, repeated_puts(connected) as at_connected:
            cluster.links.cut(leader, cut_off)
            with repeated_puts(cut_off) as at_cut_off:
                wait_until(lambda: at_cut_off.acknowledged, "the third member takes a write")
            at_leader.wait_for_more()
            at_connected.wait_for_more()
        assert at_leader.errors == at_connected.errors == []
        assert cluster.leader() is connected


@pytest.mark.etcd
def test_on_etcd_a_partial_partition_stops_the_follower_that_has_lost_the_leader():
    with proxied_cluster("etcd", 3, ["--election-timeout=2000"]) as cluster:
        leader, connected, cut_off = leader_first(cluster)
        with repeated_puts(leader) as at_leader, repeated_puts(connected) as at_connected:
            cluster.links.cut(leader, cut_off)
            with repeated_puts(cut_off) as at_cut_off:
                # The put times out after several election timeouts, so the member has campaigned.
                at_cut_off.wait_for_more()
            at_leader.wait_for_more()
            at_connected.wait_for_more()
        assert at_leader.errors == at_connected.errors == []
        assert at_cut_off.acknowledged == []
        assert cluster.leader() is leader
