"""Follows docs/upgrade.md from the last release, with mutual TLS and auth, under load."""

from contextlib import ExitStack

from tests.cluster.secure_upgrade import OldCluster, Workload, running


def test_a_rolling_upgrade_with_tls_and_auth_loses_nothing(tmp_path):
    with ExitStack() as stack:
        cluster = OldCluster(stack, tmp_path)
        workload = Workload(stack, cluster)
        with running(workload.applications) as wait_for_progress:
            cluster.back_up(tmp_path / "old.backup")
            for server in cluster.members.values():
                wait_for_progress()
                workload.compare_and_compact()
                cluster.upgrade(server)
            wait_for_progress()
        workload.assert_nothing_lost()
        cluster.assert_no_traceback()
