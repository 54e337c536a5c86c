"""Upgrades the last release with all features on, and then uses each feature.

It takes minutes, so its name keeps it out of the test suite. `make check-upgrade` runs it.
"""

import json
import shutil
import time
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from tests.harness.servers.backups import inspect, new_key, restored, wait_until_shipped
from tests.harness.servers.secure_upgrade import OldCluster, Workload, running
from tests.harness.servers.standby import kill_command
from tests.harness.servers.transfers import cluster_created_by
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._backup.locations.times import format_time
from vard_http.client import v3
from vard_http.client.v3.messages import rpc_call


class Moment(NamedTuple):
    """A time between two writes, and their revisions."""

    before: int
    time_ns: int
    after: int


def mark_moment(client):
    """The pauses cover the second by which `--to-time` may be off."""
    before = client.put("/moment", "before")
    time.sleep(1)
    time_ns = time.time_ns()
    time.sleep(1)
    return Moment(before, time_ns, client.put("/moment", "after"))


def start_standby(stack, directory, source):
    flags = [
        "--auto-rejoin",
        "--enable-v2=false",
        f"--standby-of={','.join(source.urls)}",
        f"--standby-cacert={source.authority.ca_file}",
        f"--standby-cert={source.pem}",
        f"--standby-key={source.pem}",
        "--standby-user=root:pw",
    ]
    return OldCluster(stack, directory, flags)


def wait_until_verified(standby, revision):
    def is_verified():
        status = json.loads(standby.vardctl("-o", "json", "standby", "status").out or "{}")
        return status.get("healthy") and status["verified_revision"] >= revision

    wait_until(is_verified, "the standby has verified its copy")


def wipe_and_await_repair(cluster):
    server = cluster.members[cluster.urls[0]]
    server.terminate()
    shutil.rmtree(server.directory / "data")
    server.start()
    _, client = cluster.connect(cluster.urls[-1])

    def count_voters():
        members = client.call(rpc_call("cluster/member/list", {}))["members"]
        return sum(not member.get("isLearner") for member in members)

    wait_until(lambda: count_voters() == len(cluster.members), "the member votes again")
    cluster.wait_until_healthy()


def restored_revision(workload, *arguments):
    """Also checks that the restored keys are those that the watch saw at that revision."""
    state = restored(*arguments)
    expected = workload.keys_at(state["revision"])
    assert state["keys"] == {kv.name: (kv.text, kv.revision, kv.lease) for kv in expected}
    assert state["users"] == {"root"}
    return state["revision"]


def check_restores(workload, moments, *backup):
    (report,) = inspect(*backup)["backups"]
    assert len(report["restorable"]) == 1, report
    for before, time_ns, after in moments:
        assert restored_revision(workload, *backup, f"--to-revision={before}") == before
        reached = restored_revision(workload, *backup, f"--to-time={format_time(time_ns)}")
        assert before <= reached < after

    oldest = moments[0].before
    with cluster_created_by(3, "restore", *backup, f"--to-revision={oldest}") as cluster:
        url = cluster.leader().endpoint.client_url
        with v3.Client(url, username="root", password="pw", timeout=TIMEOUT_SECONDS) as client:
            assert {*client.range("/")} == workload.keys_at(oldest)


def check_takeover(workload, source, standby):
    revision = workload.client.put("/step", "last")
    expected = workload.keys_at(revision)
    wait_until_verified(standby, revision)
    stop = kill_command(*source.members.values())
    result = standby.vardctl("standby", "takeover", "--yes", "--discard-v2", "--stop-source", stop)
    assert result.status == 0, result
    _, client = standby.connect()
    assert {*client.range("/")} == expected
    assert client.put("/step", "promoted") == revision + 1


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("first", ["standby", "source"])
def test_backups_self_repair_and_the_standby_survive_an_upgrade(first, tmp_path):
    place = tmp_path / "backups"
    identity = tmp_path / "backup.key"
    flags = ["--auto-rejoin", "--backup-continuous", f"--backup-dir={place}"]
    flags.append(f"--backup-recipient={new_key(identity)}")
    (tmp_path / "source").mkdir()
    (tmp_path / "standby").mkdir()
    with ExitStack() as stack:
        source = OldCluster(stack, tmp_path / "source", flags)
        workload = Workload(stack, source)
        standby = start_standby(stack, tmp_path / "standby", source)
        wait_until_verified(standby, workload.client.put("/step", ""))
        wait_until_shipped(source.members[source.urls[-1]].endpoint.client_url)

        with running(workload.applications) as wait_for_progress:
            source.back_up(tmp_path / "old.backup")
            moments = [mark_moment(workload.client)]
            for cluster in (source, standby) if first == "source" else (standby, source):
                for server in cluster.members.values():
                    cluster.upgrade(server)
                    wait_for_progress()
                    if cluster is source:
                        workload.compare_and_compact()
                        moments.append(mark_moment(workload.client))
            wipe_and_await_repair(source)
            wait_for_progress()
        workload.assert_nothing_lost()

        for server in source.members.values():
            wait_until_shipped(server.endpoint.client_url)
        assert restored_revision(workload, tmp_path / "old.backup") < moments[0].before
        check_restores(workload, moments, place, f"--identity={identity}")
        check_takeover(workload, source, standby)
        source.assert_no_traceback()
        standby.assert_no_traceback()
