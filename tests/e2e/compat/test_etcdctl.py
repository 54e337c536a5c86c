"""Tests that run every v2 subcommand and flag of etcdctl on vard_http and on etcd.

The steps of a table run in order on one new member of each kind. Exit status, stdout and stderr
must be equal after normalization (v2 contract 18). Backup, DNS and TLS need a different set-up and
have separate modules.
"""

from collections.abc import Iterator
from contextlib import closing
from http import HTTPStatus

import pytest

from tests.e2e.compat.comparison import (
    KINDS,
    STABLE_LEADER,
    ServerPairs,
    assert_same_outcome,
    cluster_pair,
    table_steps,
)
from tests.e2e.compat.etcdctl import Etcdctl, Outcome, Step, Watch, ctl
from tests.e2e.compat.etcdctl_commands import (
    AUTH,
    KEYS,
    MEMBER,
    THREE_MEMBERS,
    UNREACHABLE,
    WATCHES,
)
from tests.harness.clients.load import fill
from tests.harness.clients.v2 import get
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

TABLES = {"keys": KEYS, "watches": WATCHES, "auth": AUTH, "member": MEMBER}

HISTORY_EVENTS = 1000
"""The v2 store remembers this many events."""

# These are exit statuses of etcdctl.
BAD_CONNECTION = 2
SERVER_ERROR = 4
CLUSTER_NOT_HEALTHY = 5


@pytest.fixture(scope="module")
def servers() -> Iterator[ServerPairs]:
    with closing(ServerPairs(KINDS)) as pairs:
        yield pairs


@pytest.mark.parametrize(("table", "step"), table_steps(TABLES), ids=str)
def test_command_matches_etcd(servers: ServerPairs, table: str, step: Step) -> None:
    assert_same_outcome([Etcdctl([server]) for server in servers.for_table(table)], step)


@pytest.mark.smoke
def test_set_get_and_watch_work() -> None:
    """Equal output alone would not show that any command succeeded."""
    with start_server("vard") as server:
        etcdctl = Etcdctl([server])
        assert etcdctl.run(ctl("set foo bar")) == Outcome(0, ("bar\n",), ())
        assert etcdctl.run(ctl("get foo")) == Outcome(0, ("bar\n",), ())
        assert etcdctl.run(ctl("get none")).status == SERVER_ERROR
        assert etcdctl.run(ctl(f"--endpoints {UNREACHABLE} get foo")).status == BAD_CONNECTION
        watched = etcdctl.run_watch(Watch(ctl("watch foo"), (ctl("set foo live"),)))
        assert watched == Outcome(0, ("live\n",), ())


def test_watch_from_a_cleared_index_fails() -> None:
    with start_server("vard") as vard, start_server("etcd") as etcd:
        for server in (vard, etcd):
            fill(server, "dir", HISTORY_EVENTS + 1, concurrency=1)
        etcdctls = [Etcdctl([vard]), Etcdctl([etcd])]
        outcome = assert_same_outcome(etcdctls, ctl("watch --after-index 3 dir/1"))
        assert "401: The event in requested index is outdated" in outcome.stderr[0]


def test_member_commands_match_etcd_on_three_members() -> None:
    with cluster_pair(3, [*STABLE_LEADER, NO_RECONFIG_CHECK]) as clusters:
        etcdctls = [Etcdctl(cluster.servers) for cluster in clusters]
        for command in THREE_MEMBERS:
            assert_same_outcome(etcdctls, command)


def _wait_for_health(cluster: Cluster, status: HTTPStatus) -> None:
    """Waits until `/health` returns `status` on every running member."""
    if status == HTTPStatus.OK:
        cluster.leader()
    wait_until(
        lambda: all(get(server, "/health").status == status for server in cluster.alive()),
        f"/health returns {status}",
    )


def test_cluster_health_matches_etcd_as_members_die() -> None:
    with cluster_pair(3) as clusters:
        etcdctls = [Etcdctl(cluster.servers) for cluster in clusters]
        health = ctl("cluster-health", any_order=True)
        assert_same_outcome(etcdctls, health, status=0)
        for victim, status in ((2, HTTPStatus.OK), (1, HTTPStatus.SERVICE_UNAVAILABLE)):
            for cluster in clusters:
                cluster.servers[victim].kill()
            for cluster in clusters:
                _wait_for_health(cluster, status)
            assert_same_outcome(etcdctls, health, status=CLUSTER_NOT_HEALTHY)


def test_etcdctl_skips_a_dead_endpoint() -> None:
    with cluster_pair(3, STABLE_LEADER) as clusters:
        for cluster in clusters:
            cluster.followers()[0].kill()
        etcdctls = [Etcdctl(cluster.servers) for cluster in clusters]
        assert assert_same_outcome(etcdctls, ctl("set foo bar")) == Outcome(0, ("bar\n",), ())
