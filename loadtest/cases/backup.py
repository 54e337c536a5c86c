"""Measures what an encrypted continuous backup to S3 costs under Kubernetes' mix.

The S3 server runs on the same machine, so its CPU time counts against the backup.
"""

import time
from collections.abc import Sequence

import pyrage
from prometheus_client.parser import text_string_to_metric_families

from loadtest.case import Bench, Group, Row, Turns
from loadtest.cases.v3 import FLAGS, to_measurement
from loadtest.client import request_ok
from loadtest.cluster import Cluster
from loadtest.results import Measurement
from loadtest.workloads import WorkloadFailed, workloads

MIN_SECONDS = 10
"""A run has to span several uploads."""

MAX_AGE_SECONDS = MIN_SECONDS / 2
"""A backup that falls further behind has done too little of its work during the run."""

_FIRST_BACKUP_TIMEOUT_SECONDS = 60


def _measure(bench: Bench, rows: Sequence[str]) -> Turns:
    for row in rows:
        yield _with_backup(bench, row) if row == "k8s-backup" else _without_backup(bench, row)


def _with_backup(bench: Bench, row: str) -> Measurement:
    from loadtest.s3 import BUCKET, running_s3  # Other rows run without the extra s3.

    recipient = pyrage.x25519.Identity.generate().to_public()
    flags = [
        f"--backup-dir=s3://{BUCKET}",
        f"--backup-recipient={recipient}",
        "--backup-continuous",
    ]
    with running_s3(), bench.cluster(flags=(*FLAGS, *flags)) as cluster:
        _await_first_backup(cluster)
        measurement = _run_mix(bench, row, cluster)
        if (age := _backup_age(cluster)) > MAX_AGE_SECONDS:
            raise WorkloadFailed(f"the backup is {age:.0f} s behind")
    return measurement


def _await_first_backup(cluster: Cluster) -> None:
    """SeaweedFS holds uploads back for about 15 s after its start."""
    deadline = time.monotonic() + _FIRST_BACKUP_TIMEOUT_SECONDS
    while _backup_age(cluster) > MAX_AGE_SECONDS:
        if time.monotonic() > deadline:
            raise WorkloadFailed("no backup was uploaded")
        time.sleep(0.2)


def _backup_age(cluster: Cluster) -> float:
    """Returns the seconds of writes that the backup lacks, which are infinite without one."""
    text = request_ok(cluster.members[0].port, "GET", "/metrics").body.decode()
    families = {family.name: family for family in text_string_to_metric_families(text)}
    return families["vard_backup_age_seconds"].samples[0].value


def _without_backup(bench: Bench, row: str) -> Measurement:
    with bench.cluster(flags=FLAGS) as cluster:
        return _run_mix(bench, row, cluster)


def _run_mix(bench: Bench, row: str, cluster: Cluster) -> Measurement:
    result = workloads().run("k8s", cluster, max(bench.seconds, MIN_SECONDS))
    return to_measurement(bench, row, result)


_ROWS = (
    Row("k8s-no-backup", "Kubernetes mix, a longer run"),
    Row("k8s-backup", "The same with continuous backup", vard_only=True, baseline="k8s-no-backup"),
)
GROUPS = (Group("backup", "v3", _ROWS, _measure),)
