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
def cluster_in_cgroups(size, flags, limit_bytes=LIMIT_BYTES, environment=lambda server: ()):
    """Runs each member in a cgroup of its own, below this process's.

    `environment` returns the further NAME=VALUE variables of a member.
    """
    parent = own_memory_cgroup()
    with ExitStack() as stack:
        groups = stack.enter_context(ExitStack())
        cluster = stack.enter_context(closing(Cluster("vard", size, flags)))
        for server in cluster.servers:
            group = parent / f"vard-http-test-{server.port}"
            group.mkdir()
            groups.callback(wait_until, group.rmdir, stops_raising=(OSError,))
            (group / "memory.limit_in_bytes").write_text(str(limit_bytes))
            join = ["sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "sh"]
            join += ["env", *environment(server)]
            server.command = lambda join=join, command=server.command: [*join, *command()]
        cluster.start()
        yield cluster
