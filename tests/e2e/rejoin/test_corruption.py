"""Checks that a diverged member is detected, and rebuilt as `vardctl check` advises."""

import json
import re
import shlex

import pytest

from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.v2 import metric_samples
from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.clients.vardctl import run
from tests.harness.servers.corruption import lose_deletions
from tests.harness.servers.membership import NO_RECONFIG_CHECK
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.etcd


def data_findings(server: Server) -> list[dict[str, str]]:
    """Returns what `vardctl check` reports about the consistency of the members' data."""
    findings = json.loads(run(server, "check", "-o", "json").out)["findings"]
    return [finding for finding in findings if finding["check"] == "data"]


@pytest.mark.ci
def test_the_corrupt_alarm_names_the_member_and_clears_after_a_rebuild() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        healthy, broken, _ = leader_first(cluster)
        name = broken.endpoint.name
        put(broken, "deleted", "old")
        post_v3(broken, "kv/deleterange", key=to_base64("deleted"))
        for _ in range(3):
            put(broken, "large", "x" * (1 << 20))  # flushes the earlier rows to disk
        broken.terminate()
        lose_deletions(broken.directory / "data")
        broken.start()
        assert (get(healthy, "deleted"), get(broken, "deleted")) == (None, "old")

        wait_until(lambda: "alarms" in post_v3(healthy, "maintenance/alarm"), "the alarm")
        assert "corrupt cluster" in post_v3(healthy, "kv/put", key=to_base64("k"))["error"]
        (finding,) = data_findings(healthy)
        assert (finding["level"], finding["member"]) == ("fail", name)

        remove, add, disarm = map(shlex.split, re.findall("`(.*?)`", finding["advice"]))
        broken.terminate()
        wait_until(lambda: run(healthy, *remove[1:]).status == 0, "the removal")
        (broken.directory / "data").rename(broken.directory / "diverged")
        printed = dict(re.findall(r'ETCD_(\w+)="(.*)"', run(healthy, *add[1:]).out))
        broken.extra_flags += (
            f"--initial-cluster={printed['INITIAL_CLUSTER']}",
            f"--initial-cluster-state={printed['INITIAL_CLUSTER_STATE']}",
        )
        broken.start()
        etcdctl("--endpoints", healthy.endpoint.client_url, *disarm[1:])

        wait_until(lambda: "3 of 3 members equal" in str(data_findings(healthy)), "a comparison")
        assert "alarms" not in post_v3(healthy, "maintenance/alarm")
        assert get(broken, "deleted") is None
        put(broken, "k", "writable again")


def test_members_are_compared_at_the_configured_interval() -> None:
    flags = [
        "--experimental-initial-corrupt-check=false",
        "--experimental-compact-hash-check-enabled=false",
        "--experimental-corrupt-check-time=1s",
    ]
    with stable_cluster(*flags, size=2) as cluster:
        leader = cluster.leader()
        metric = ("vard_hash_check_revision", frozenset())
        for value in ("first", "second"):
            revision = put(leader, "k", value)
            wait_until(
                lambda revision=revision: metric_samples(leader).get(metric) == revision,
                f"the members are compared at revision {revision}",
            )
