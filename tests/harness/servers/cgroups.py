"""Runs members under a memory limit that the kernel enforces."""

import os
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest

from tests.harness.servers.cluster import Cluster
from tests.harness.waiting import wait_until

LIMIT_BYTES = 256 << 20


def own_memory_cgroup():
    """Returns this process's group of cgroup v1, or skips the test if it cannot have children."""
    with suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            group = Path("/sys/fs/cgroup/memory", path.lstrip("/"))
            if controllers == "memory" and os.access(group, os.W_OK):
                return group
    pytest.skip("a memory limit needs root and cgroup v1")


@contextmanager
def memory_cgroup(name, limit_bytes=LIMIT_BYTES):
    """Yields the words that run a command in a new cgroup, below this process's."""
    group = own_memory_cgroup() / f"vard-http-test-{name}"
    group.mkdir()
    try:
        (group / "memory.limit_in_bytes").write_text(str(limit_bytes))
        yield ["sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "sh"]
    finally:
        wait_until(group.rmdir, stops_raising=(OSError,))


@contextmanager
def cluster_in_cgroups(size, flags, limit_bytes=LIMIT_BYTES, environment=lambda server: ()):
    """Runs each member in a cgroup of its own.

    `environment` returns the further NAME=VALUE variables of a member.
    """
    with ExitStack() as groups, closing(Cluster("vard", size, flags)) as cluster:
        for server in cluster.servers:
            join = groups.enter_context(memory_cgroup(server.port, limit_bytes))
            join += ["env", *environment(server)]
            server.command = lambda join=join, command=server.command: [*join, *command()]
        cluster.start()
        yield cluster
