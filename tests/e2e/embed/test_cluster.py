"""Tests that inject faults into an embedded `Cluster`."""

import pytest

from tests.e2e.embed.requests import call, get, put
from vard_http.embed import Cluster, NoLeader

pytestmark = pytest.mark.smoke

FAST = {"heartbeat_interval": 50, "election_timeout": 500}


def write(cluster, key, value):
    """Writes through the leader. A busy machine can cause an election, so it may be repeated."""
    while call(cluster.leader, "kv/put", key=key, value=value)[0] != 200:
        pass


@pytest.mark.parametrize(
    ("fault", "repair"), [("kill", "restart"), ("pause", "resume"), ("partition", "heal")]
)
def test_a_leader_with_a_fault_is_replaced_and_catches_up_afterwards(fault, repair):
    with Cluster(3, **FAST) as cluster:
        write(cluster, "key", "before")
        old = cluster.leader
        getattr(old, fault)()
        assert cluster.leader is not old
        write(cluster, "key", "after")
        if fault == "partition":
            assert get(old, "key", serializable=True) == "before"
        getattr(old, repair)()
        assert len(cluster.followers) == 2
        assert get(old, "key") == "after"


def test_a_cluster_without_a_majority_has_no_leader_until_it_is_repaired():
    with Cluster(3, **FAST) as cluster:
        write(cluster, "key", "value")
        for member in cluster:
            member.kill()
        cluster[0].restart()
        with pytest.raises(NoLeader, match="no majority"):
            _ = cluster.leader
        cluster[2].restart()
        assert get(cluster.leader, "key") == "value"
        cluster.partition(cluster[0])
        with pytest.raises(NoLeader, match="no majority"):
            _ = cluster.leader
        cluster.heal()
        write(cluster, "key", "new")


async def test_a_cluster_continues_from_its_data_directory(tmp_path):
    async with Cluster(2, data_dir=tmp_path, **FAST) as cluster:
        assert [member.name for member in cluster] == ["node1", "node2"]
        put(cluster.leader, "key", "value")
    with pytest.raises(ValueError, match="a cluster of 2 members, not of 3"):
        Cluster(3, data_dir=tmp_path).start()
    async with Cluster(2, data_dir=tmp_path, **FAST) as cluster:
        assert get(cluster.leader, "key") == "value"
