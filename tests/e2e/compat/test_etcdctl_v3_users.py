"""Compares etcdctl's v3 user, role and auth commands on vard_http and on etcd."""

import pytest

from tests.e2e.compat.comparison import STABLE_LEADER, assert_same_outcome, cluster_pair
from tests.e2e.compat.etcdctl_v3 import EtcdctlV3
from tests.e2e.compat.etcdctl_v3_commands import AUTH

pytestmark = pytest.mark.etcd


@pytest.mark.parametrize("members", [1, 3])
def test_auth_commands_match_etcd(members: int) -> None:
    with cluster_pair(members, STABLE_LEADER) as clusters:
        etcdctls = [EtcdctlV3(cluster.servers) for cluster in clusters]
        for step in AUTH:
            assert_same_outcome(etcdctls, step)
