"""Tests that run etcdctl's v3 commands on vard_http and on etcd, and compare the output.

The commands run in order on one new cluster of each kind. IDs, ports, sizes and times are
normalized before the comparison.
"""

from collections.abc import Iterator

import pytest

from tests.e2e.compat.comparison import STABLE_LEADER, assert_same_outcome, cluster_pair
from tests.e2e.compat.etcdctl import Outcome, Step, Watch, ctl
from tests.e2e.compat.etcdctl_v3 import EtcdctlV3
from tests.e2e.compat.etcdctl_v3_commands import STEPS, THREE_MEMBERS, txn
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK
from tests.harness.servers.processes import start_server

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

THREE_MEMBER_FLAGS = (*STABLE_LEADER, NO_RECONFIG_CHECK)
"""By default etcd rejects a new member until the others have been connected for five seconds."""

READ_ONLY = ("get", "endpoint", "member list", "lease list", "alarm list")
"""These commands are safe to repeat if a follower has not applied the last change yet."""


@pytest.fixture(scope="module", params=[1, 3])
def etcdctls(request: pytest.FixtureRequest) -> Iterator[list[EtcdctlV3]]:
    """Yields a client for a new cluster of each kind."""
    size = request.param
    with cluster_pair(size, STABLE_LEADER if size == 1 else THREE_MEMBER_FLAGS) as clusters:
        yield [EtcdctlV3(cluster.servers) for cluster in clusters]


@pytest.mark.parametrize("step", STEPS, ids=str)
def test_command_matches_etcd(etcdctls: list[EtcdctlV3], step: Step) -> None:
    has_followers = len(etcdctls[0].servers) > 1
    assert_same_outcome(etcdctls, step, retry=has_followers and str(step).startswith(READ_ONLY))


def test_leader_transfer_and_member_changes_match_etcd() -> None:
    with cluster_pair(3, THREE_MEMBER_FLAGS) as clusters:
        etcdctls = [EtcdctlV3(cluster.servers) for cluster in clusters]
        for step in THREE_MEMBERS:
            assert_same_outcome(etcdctls, step)


def test_member_responds_to_its_own_removal() -> None:
    """This is not compared with etcd, which often stops before it has responded."""
    with running_cluster("vard", 3, THREE_MEMBER_FLAGS) as cluster:
        server = cluster.servers[0]
        outcome = EtcdctlV3([server]).run(ctl(f"member remove {{id:{server.endpoint.name}}}"))
        assert (outcome.status, outcome.stderr) == (0, ())


@pytest.mark.smoke
def test_lease_put_get_and_delete_work() -> None:
    """Equal output alone would not show that any command succeeded."""
    with start_server("vard") as server:
        etcdctl = EtcdctlV3([server])
        granted = etcdctl.run(ctl("lease grant 600"))
        assert granted == Outcome(0, ("lease <id> granted with TTL(600s)\n",), ())
        assert etcdctl.run(ctl("put foo bar")) == Outcome(0, ("OK\n",), ())
        assert etcdctl.run(ctl("get foo")) == Outcome(0, ("foo\n", "bar\n"), ())
        assert etcdctl.run(ctl("del foo")) == Outcome(0, ("1\n",), ())
        assert etcdctl.run(ctl("get foo")) == Outcome(0, (), ())


@pytest.mark.smoke
def test_txn_and_watch_work() -> None:
    with start_server("vard") as server:
        etcdctl = EtcdctlV3([server])
        created = etcdctl.run(txn('create("foo") = "0"', "put foo bar"))
        assert created == Outcome(0, ("SUCCESS\n", "\n", "OK\n"), ())
        watched = etcdctl.run_watch(Watch(ctl("watch foo --rev 1"), until="bar"))
        assert watched.stdout == ("PUT\n", "foo\n", "bar\n")
