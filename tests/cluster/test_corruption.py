"""A member whose deleted keys came back is found, and rebuilt as `vardctl check` advises."""

from __future__ import annotations

import json
import re
import shlex
from contextlib import closing

import pytest

from tests.cluster.client import get as fetch
from tests.cluster.client import wait_until
from tests.cluster.membership import UNGUARDED
from tests.cluster.test_v3_snapshots import etcdctl
from tests.ctl.in_process import run
from tests.harness.cluster import running_cluster
from tests.harness.processes import Server
from tests.harness.v3 import ask, encoded, get, put
from vard_http.storage import open_storage

pytestmark = pytest.mark.etcd


def lose_deletions(server: Server) -> None:
    """Do to a stopped member what version 0.5 could: drop a deletion before its key's older row."""
    with closing(open_storage(server.directory / "data", None)) as storage:
        rows = storage.revisions
        deletions = {row.number: row for row in rows.read(0) if row.deleted}
        assert deletions
        rows.drop(deletions)
        storage.write_slice()


def data_findings(server: Server) -> list[dict[str, str]]:
    findings = json.loads(run(server, "check", "-o", "json").out)["findings"]
    return [one for one in findings if one["check"] == "data"]


def test_the_alarm_names_the_member_and_clears_when_it_is_rebuilt() -> None:
    with running_cluster("vard", 3, [UNGUARDED]) as cluster:
        healthy, (broken, _) = cluster.leader(), cluster.followers()
        name = broken.endpoint.name
        put(broken, "deleted", "old")
        ask(broken, "kv/deleterange", key=encoded("deleted"))
        for _ in range(3):
            put(broken, "large", "x" * (1 << 20))  # so that the rows before it are on disk
        broken.terminate()
        lose_deletions(broken)
        broken.start()
        assert (get(healthy, "deleted"), get(broken, "deleted")) == (None, "old")

        wait_until(lambda: "alarms" in ask(healthy, "maintenance/alarm"), "the alarm")
        assert "corrupt cluster" in ask(healthy, "kv/put", key=encoded("k"))["error"]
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
        assert "alarms" not in ask(healthy, "maintenance/alarm")
        assert get(broken, "deleted") is None
        put(broken, "k", "writable again")


def test_members_are_compared_at_the_interval_that_is_given() -> None:
    flags = [
        "--experimental-initial-corrupt-check=false",
        "--experimental-compact-hash-check-enabled=false",
        "--experimental-corrupt-check-time=1s",
    ]
    with running_cluster("vard", 2, flags) as cluster:
        for value in ("first", "second"):
            leader = cluster.leader()
            line = f"\nvard_hash_check_revision {put(leader, 'k', value)}\n".encode()
            wait_until(lambda at=leader, line=line: line in fetch(at, "/metrics").body, value)
