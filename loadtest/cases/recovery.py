"""These groups measure the commands that undo a mass deletion, and that read a backup."""

import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from loadtest import wrk
from loadtest.case import Bench, Group, Row, Turns, with_sync_ms
from loadtest.cases.large import fill_v3
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.jobs import Usage, run_job
from loadtest.servers import VARD
from loadtest.v2_keys import SMALL
from vard_http.client import v3

UNDO_KEYS = 100_000
INSPECT_KEYS = 1_000_000

_VARDCTL = replace(VARD, command=(sys.executable, "-m", "vard_http._vardctl"))


def _vardctl(cluster: Cluster, *arguments: object) -> Usage:
    return run_job(_VARDCTL, f"--endpoints={cluster.leader().url}", *arguments)


def _undo(bench: Bench, _: Sequence[str]) -> Turns:
    """Deletes and compacts all keys, times `vardctl undo`, and checks that they are back."""
    with bench.cluster(flags=V2_FLAGS) as cluster:
        fill_v3(cluster, UNDO_KEYS, value_bytes=800)
        with v3.Client(cluster.leader().url, timeout=60) as client:
            before = list(client.range(""))
            revision = max(kv.revision for kv in before)
            client.delete("", prefix=True)
            client.compact(revision + 1, physical=True)
            usage = _vardctl(cluster, "undo", "--v3", "--yes", f"/registry/pods@{revision}")
            after = {kv.key: kv.value for kv in client.range("")}
    measurement = bench.measurement("undo", usage.seconds)
    measurement.incorrect = sum(after.get(kv.key) != kv.value for kv in before)
    yield measurement


def _inspect(api: str, bench: Bench, rows: Sequence[str]) -> Turns:
    with TemporaryDirectory(dir=bench.data) as directory:
        backup = Path(directory, "all.backup").absolute()
        with bench.cluster(1, V2_FLAGS) as cluster:
            if api == "v2":
                keys = replace(SMALL, count=INSPECT_KEYS, ttl_every=None, directories=1000)
                wrk.create_keys(cluster.leader().url, keys.puts())
            else:
                fill_v3(cluster, INSPECT_KEYS, value_bytes=100)
            _vardctl(cluster, "backup", backup)
        tables = f"--sqlite={backup.with_suffix('.db')}"
        for name, flags in ((f"inspect-{api}", []), (f"inspect-sqlite-{api}", [tables])):
            if name in rows or f"{name}-memory" in rows:
                usage = run_job(VARD, "inspect", backup, *flags)
                values = {name: usage.cpu_seconds, f"{name}-memory": usage.peak_mib}
                yield from (bench.measurement(row, values[row]) for row in values if row in rows)


def _inspect_group(api: str) -> Group:
    rows = []
    for name, command in (("inspect", "inspect"), ("inspect-sqlite", "inspect --sqlite")):
        title = f"`{command}` of {INSPECT_KEYS:,} {api} keys"
        rows.append(Row(f"{name}-{api}", f"{title}: CPU time", "s", vard_only=True))
        rows.append(Row(f"{name}-{api}-memory", f"{title}: peak memory", "MiB", vard_only=True))
    return Group(f"backup-file-{api}", "data", with_sync_ms(0, rows), partial(_inspect, api))


_UNDO = Row("undo", f"`undo` of {UNDO_KEYS:,} deleted v3 keys", "s", vard_only=True)
GROUPS = (Group("undo", "data", (_UNDO,), _undo), _inspect_group("v2"), _inspect_group("v3"))
