"""These groups time the ways from etcd's data to three running members, beside etcd's restart."""

import shutil
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from loadtest import servers, wrk
from loadtest.case import Bench, Group, Row, Turns, with_sync_ms
from loadtest.cases.large import fill_v3
from loadtest.client import FORM, request_ok
from loadtest.cluster import V2_FLAGS, Cluster, Member
from loadtest.jobs import run_job
from loadtest.v2_keys import SMALL

V3_KEYS = 500_000

_FLAGS = (*V2_FLAGS, f"--quota-backend-bytes={8 << 30}")
_TIMEOUT_SECONDS = 600.0
_ETCDCTL = servers.Server("etcdctl", ("etcdctl",), {"ETCDCTL_API": "3"})


def _run(api: str, bench: Bench, rows: Sequence[str]) -> Turns:
    """Fills and stops the etcd on the PATH, and then times each job on its files."""
    with Cluster(servers.reference("etcd"), 3, bench.data, _FLAGS) as cluster:
        if api == "v2":
            wrk.create_keys(cluster.leader().url, SMALL.puts())
        else:
            fill_v3(cluster, V3_KEYS, value_bytes=2000)
        if "restore-v3" in rows:
            endpoint = f"--endpoints={cluster.leader().url}"
            run_job(_ETCDCTL, endpoint, "snapshot", "save", _snapshot(cluster))
        cluster.stop()
        yield None
        for row in rows:
            began = time.monotonic()
            _JOBS[row.removesuffix(f"-{api}")](bench, cluster)
            seconds = time.monotonic() - began
            cluster.stop()
            for member in cluster.members:
                shutil.rmtree(_new_data(member), ignore_errors=True)
            yield bench.measurement(row, seconds)


def _snapshot(cluster: Cluster) -> Path:
    return cluster.members[0].data.with_name("snapshot.db")


def _new_data(member: Member) -> Path:
    return member.data.with_suffix(".new")


def _restore(bench: Bench, cluster: Cluster) -> None:
    program = bench.server if bench.is_vard else _ETCDCTL
    target = f"--data-dir={_new_data(cluster.members[0])}"
    run_job(program, "snapshot", "restore", _snapshot(cluster), target)


def _import(bench: Bench, cluster: Cluster, member: Member) -> None:
    sources = [f"--data-dir={each.data}" for each in cluster.members]
    target = (f"--into={_new_data(member)}", f"--name={member.name}")
    run_job(bench.server, "import", *sources, *target, cluster.initial_cluster_flag)


def _import_all_and_start(bench: Bench, cluster: Cluster) -> None:
    for member in cluster.members:
        _import(bench, cluster, member)
    etcd_data = {member: member.data for member in cluster.members}
    for member in cluster.members:
        member.data = _new_data(member)
    _start_and_write(bench, cluster)
    for member in cluster.members:
        member.data = etcd_data[member]


def _start_and_write(bench: Bench, cluster: Cluster) -> None:
    cluster.restart(_TIMEOUT_SECONDS, bench.server)
    request_ok(cluster.leader().port, "PUT", "/v2/keys/first", "value=1", FORM)


_JOBS: dict[str, Callable[[Bench, Cluster], None]] = {
    "restore": _restore,
    "import": lambda bench, cluster: _import(bench, cluster, cluster.members[0]),
    "import-all": _import_all_and_start,
    "replace": _start_and_write,
}


def _group(api: str, store: str, *first_rows: Row) -> Group:
    # The start on etcd's data comes last, because it changes etcd's directories.
    rows = (
        *first_rows,
        Row(f"import-{api}", f"One offline import of {store}", "s", vard_only=True),
        Row(f"import-all-{api}", "Three such imports and a start", "s", vard_only=True),
        Row(f"replace-{api}", f"Start on etcd's data with {store}", "s"),
    )
    return Group(f"migration-{api}", "data", with_sync_ms(0, rows), partial(_run, api))


_V3_STORE = f"{V3_KEYS:,} v3 keys of 2 KB"
GROUPS = (
    _group("v2", f"{SMALL.count:,} v2 keys"),
    _group("v3", _V3_STORE, Row("restore-v3", f"`snapshot restore` of {_V3_STORE}", "s")),
)
