"""Follows docs/guides/upgrade.md from the last release and back, with TLS, auth and load."""

from contextlib import ExitStack

import pytest

from tests.harness.servers.backups import inspect, state_in
from tests.harness.servers.secure_upgrade import OldCluster, Workload, running
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.ci


def assert_old_version_restores(cluster, workload, directory, *backup):
    cluster.run_old("restore", *backup, "--bump-revision=0", "--data-dir", directory)
    state = state_in(directory)
    expected = workload.keys_at(state["revision"])
    assert state["keys"] == {kv.name: (kv.text, kv.revision, kv.lease) for kv in expected}
    assert state["users"] == {"root"}
    return state["revision"]


def test_an_upgrade_and_its_rollback_lose_nothing(tmp_path):
    location = tmp_path / "backups"
    single = tmp_path / "new.backup"
    flags = ["--auto-rejoin", "--backup-continuous", f"--backup-dir={location}"]
    with ExitStack() as stack:
        cluster = OldCluster(stack, tmp_path, [*flags, "--backup-interval=5s", "--backup-keep=999"])
        servers = list(cluster.members.values())
        workload = Workload(stack, cluster)
        with running(workload.applications) as wait_for_progress:

            def switch_all(switch):
                for server in servers:
                    switch(server)
                    wait_for_progress()
                    workload.compare_and_compact()

            cluster.back_up(tmp_path / "old.backup")
            wait_until(lambda: any(location.glob("*.backup")), "the first full backup")
            first = workload.client.put("/step", "old")
            switch_all(cluster.upgrade)
            upgraded = workload.client.put("/step", "upgraded")
            run("backup", f"--endpoint={servers[0].endpoint.client_url}", "--user=root:pw", single)
            servers[0].kill()  # The old version then has to replay the new one's WAL and log.
            switch_all(cluster.roll_back)
        workload.assert_nothing_lost()
        cluster.assert_no_traceback()

        last = workload.client.put("/step", "rolled back")

        def has_no_gap():
            """The newest full backup can be a range of its own until its segment is uploaded."""
            (report,) = inspect(location)["backups"]
            oldest = report["restorable"][0]
            return oldest["from_revision"] <= first and last <= oldest["to_revision"]

        wait_until(has_no_gap, "one range of the backup covers both switches")
        for name, backup, revision in [
            ("single", [single], upgraded),
            ("upgraded", [location, f"--to-revision={upgraded}"], upgraded),
            ("last", [location], last),
        ]:
            reached = assert_old_version_restores(cluster, workload, tmp_path / name, *backup)
            assert reached >= revision
