"""Times a start on etcd's data on three members, beside the offline import and etcd's own tools."""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.clients import v2
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Kind, Server
from vard_http.client import v3
from vard_http.client.v3.keys import commit, put_operation

V2_KEYS = 100_000
V2_WRITERS = 32
V3_KEYS = 500_000
V3_VALUE_BYTES = 2000
BATCH_KEYS = 100
FLAGS = (f"--quota-backend-bytes={8 << 30}",)
TIMEOUT_SECONDS = 600
VARD_HTTP = (sys.executable, "-m", "vard_http")


def fill_v2(server: Server) -> None:
    def write(first: int) -> None:
        with server.connect() as connection:
            for number in range(first, V2_KEYS, V2_WRITERS):
                if v2.put(connection, f"app/{number % 100}/{number}", "v" * 100).status != 201:
                    sys.exit("etcd has rejected a write.")

    with ThreadPoolExecutor(V2_WRITERS) as writers:
        list(writers.map(write, range(V2_WRITERS)))


def fill_v3(server: Server) -> None:
    value = os.urandom(V3_VALUE_BYTES)
    with v3.Client(server.endpoint.client_url, timeout=60) as client:
        for start in range(0, V3_KEYS, BATCH_KEYS):
            numbers = range(start, start + BATCH_KEYS)
            client.call(commit([], [put_operation(b"/app/%07d" % n, value, 0) for n in numbers]))


def run(*command: object) -> None:
    environment = {**os.environ, "ETCDCTL_API": "3"}
    subprocess.run([*map(str, command)], env=environment, capture_output=True, check=True)


def until_first_write(servers: Sequence[Server], kind: Kind) -> None:
    for server in servers:
        server.kind = kind
        server.spawn()
    servers[0].wait_ready(TIMEOUT_SECONDS)
    v2.write_with_retry(servers[0], "first")


def import_offline(cluster: Cluster, server: Server) -> None:
    run(
        *(*VARD_HTTP, "import"),
        *(f"--data-dir={each.directory / 'data'}" for each in cluster.servers),
        *("--into", server.directory / "new", "--name", server.endpoint.name),
        *("--initial-cluster", cluster.initial_cluster),
    )


def migrate_offline(cluster: Cluster) -> None:
    for server in cluster.servers:
        import_offline(cluster, server)
        server.extra_flags = (*FLAGS, f"--data-dir={server.directory / 'new'}")
    until_first_write(cluster.servers, "vard")


def reset(cluster: Cluster) -> None:
    """Stops all members, and leaves only etcd's files."""
    for server in cluster.alive():
        server.terminate()
    for server in cluster.servers:
        server.extra_flags = FLAGS
        shutil.rmtree(server.directory / "new", ignore_errors=True)
        for path in server.directory.glob("data/vard.db*"):
            path.unlink()
    os.sync()


def jobs(cluster: Cluster, snapshot: Path | None) -> dict[str, Callable[[], None]]:
    first = cluster.servers[0]
    restore = ("snapshot", "restore", snapshot, "--data-dir", first.directory / "new")
    migrations = {
        "start on etcd's data, to the first write": lambda: until_first_write(
            cluster.servers, "vard"
        ),
        "one offline import": lambda: import_offline(cluster, first),
        "three offline imports, to the first write": lambda: migrate_offline(cluster),
        "etcd's own restart, to the first write": lambda: until_first_write(
            cluster.servers, "etcd"
        ),
    }
    restores = {
        "vard-http snapshot restore": lambda: run(*VARD_HTTP, *restore),
        "etcdctl snapshot restore": lambda: run("etcdctl", *restore),
    }
    return migrations | restores if snapshot else migrations


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("api", choices=("v2", "v3"))
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with running_cluster("etcd", 3, FLAGS) as cluster:
        leader = cluster.leader()
        snapshot = None
        if options.api == "v2":
            fill_v2(leader)
        else:
            fill_v3(leader)
            snapshot = leader.directory / "snapshot.db"
            run("etcdctl", "--endpoints", leader.endpoint.client_url, "snapshot", "save", snapshot)
        for name, job in jobs(cluster, snapshot).items():
            seconds = []
            for _ in range(options.rounds):
                reset(cluster)
                started = time.monotonic()
                job()
                seconds.append(time.monotonic() - started)
            spread = f"{min(seconds):.1f} to {max(seconds):.1f}"
            print(f"{name}: {statistics.median(seconds):.1f} s ({spread})", flush=True)


if __name__ == "__main__":
    main()
