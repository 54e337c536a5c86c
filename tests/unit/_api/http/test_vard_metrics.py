"""Tests the metrics named vard_*, which etcd does not have."""

from pathlib import Path

from tests.harness.in_process.http_api import running_replica
from vard_http import __version__
from vard_http._api.http.metrics import vard_metrics


async def test_the_metrics_match_the_replicas_state() -> None:
    async with running_replica() as replica:
        samples = {
            sample.name: sample for family in vard_metrics(replica) for sample in family.samples
        }
        assert samples["vard_build_info"].labels == {"version": __version__}
        assert samples["vard_raft_term"].value == replica.term > 0
        assert samples["vard_nospace_alarm"].value == 0
        assert samples["vard_store_size_bytes"].value == replica.store.size > 0
        assert samples["vard_disk_free_bytes"].value > 0


async def test_the_database_size_is_the_sum_of_its_two_files() -> None:
    async with running_replica() as replica:
        directory = Path(replica.storage._database.path).parent
        files = [path for path in directory.iterdir() if path.name.startswith("vard.db")]
        assert len(files) == 2
        samples = {
            sample.name: sample for family in vard_metrics(replica) for sample in family.samples
        }
        on_disk = sum(path.stat().st_size for path in files)
        assert samples["vard_database_size_bytes"].value == on_disk
