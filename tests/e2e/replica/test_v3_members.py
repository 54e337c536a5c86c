"""Tests that add, promote and remove members, and transfer leadership, through the v3 API."""

from typing import Any

import pytest

from tests.e2e.replica.load_v3 import failover_load_v3
from tests.harness.clients.failover import REQUESTS_PER_SYNC
from tests.harness.clients.v2 import wait_converged
from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK, dynamic_cluster, joining_server
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until


def change_members_v3(server: Server, path: str, **message: Any) -> dict[str, Any]:
    """Retries a membership change until the cluster is healthy enough, and returns the response."""
    responses: list[dict[str, Any]] = []

    def done() -> bool:
        responses.append(post_v3(server, path, **message))
        return "error" not in responses[-1]

    wait_until(done, path)
    return responses[-1]


@pytest.mark.ci
def test_a_learner_reads_until_it_is_promoted_and_then_votes() -> None:
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap([NO_RECONFIG_CHECK])
        endpoint = Endpoint("n2")
        urls = [endpoint.peer_url]
        added = change_members_v3(first, "cluster/member/add", peerURLs=urls, isLearner=True)[
            "member"
        ]
        assert added["isLearner"]
        put(first, "a", "1")  # a learner does not count towards the quorum

        rejected = post_v3(first, "cluster/member/promote", ID=added["ID"])
        assert rejected["error"].endswith("member which is in sync with leader")

        second = cluster.start(joining_server(first, endpoint))
        wait_until(lambda: get(second, "a", serializable=True) == "1", "the learner has the key")
        assert post_v3(second, "maintenance/status")["isLearner"]
        rejected = post_v3(second, "kv/range", key=to_base64("a"))
        assert rejected["error"] == "etcdserver: rpc not supported for learner"
        first.restart()  # it stays a learner across an election
        assert post_v3(second, "maintenance/status")["isLearner"]

        members = change_members_v3(first, "cluster/member/promote", ID=added["ID"])["members"]
        assert not any("isLearner" in member for member in members)
        wait_until(
            lambda: "error" not in post_v3(second, "kv/range", key=to_base64("a")), "it is a voter"
        )
        rejected = post_v3(first, "cluster/member/promote", ID=added["ID"])
        assert rejected["error"] == "etcdserver: can only promote a learner member"


@pytest.mark.ci
def test_leadership_moves_to_the_member_that_is_named() -> None:
    with stable_cluster() as cluster:
        leader, follower, _ = leader_first(cluster)
        target = post_v3(follower, "maintenance/status")["header"]["member_id"]
        rejected = post_v3(follower, "maintenance/transfer-leadership", targetID=target)
        assert rejected["error"] == "etcdserver: not leader"
        assert post_v3(leader, "maintenance/transfer-leadership", targetID=target) == {}
        assert post_v3(leader, "maintenance/status")["leader"] == target


def test_clients_are_unaffected_while_each_member_is_replaced() -> None:
    """No linearizable read fails, no event is lost, and no lease expires early."""
    with running_cluster("vard", 3, [NO_RECONFIG_CHECK]) as initial, dynamic_cluster() as cluster:
        cluster.adopt(initial)
        with failover_load_v3(initial.servers) as load:
            load.wait_for(REQUESTS_PER_SYNC)
            for number, server in enumerate(list(initial.servers), 4):
                old = post_v3(server, "maintenance/status")["header"]["member_id"]
                new = cluster.join(f"n{number}", [NO_RECONFIG_CHECK], through=server)
                change_members_v3(new, "cluster/member/remove", ID=old)
                assert server.wait_end() == 0
                load.wait_for(2 * REQUESTS_PER_SYNC)
        load.assert_no_violations()
        wait_converged(cluster.alive())
