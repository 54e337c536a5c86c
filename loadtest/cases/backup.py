"""Measures what an encrypted continuous backup to S3 costs under Kubernetes' mix.

The S3 server runs on the same machine, so its CPU time counts against the backup.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyrage

from loadtest.case import Bench, Group, Row
from loadtest.cases.v3 import FLAGS, to_measurement
from loadtest.results import Measurement
from loadtest.workloads import WorkloadFailed, workloads

MIN_SECONDS = 10
"""A run has to span several uploads."""


def _measure(bench: Bench, rows: Sequence[str]) -> Iterator[Measurement]:
    for row in rows:
        yield _with_backup(bench, row) if row == "k8s-backup" else _run_mix(bench, row)


def _with_backup(bench: Bench, row: str) -> Measurement:
    from loadtest.s3 import BUCKET, running_s3  # Other rows run without the extra s3.

    recipient = pyrage.x25519.Identity.generate().to_public()
    flags = [
        f"--backup-dir=s3://{BUCKET}",
        f"--backup-recipient={recipient}",
        "--backup-continuous",
    ]
    with running_s3() as s3:
        measurement = _run_mix(bench, row, flags)
        if not any(
            "-log-" in item["Key"] for item in s3.list_objects_v2(Bucket=BUCKET)["Contents"]
        ):
            raise WorkloadFailed("no changes were uploaded")
    return measurement


def _run_mix(bench: Bench, row: str, flags: Sequence[str] = ()) -> Measurement:
    with bench.cluster(flags=(*FLAGS, *flags)) as cluster:
        result = workloads().run("k8s", cluster, max(bench.seconds, MIN_SECONDS))
    return to_measurement(bench, row, result)


_ROWS = (
    Row("k8s-no-backup", "Kubernetes mix, a longer run"),
    Row("k8s-backup", "The same with continuous backup", vard_only=True, baseline="k8s-no-backup"),
)
GROUPS = (Group("backup", "v3", _ROWS, _measure),)
