"""A member whose data fits into its cgroup is never killed, however clients rewrite that data."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from json import JSONDecodeError
from typing import NamedTuple

import pytest

from tests.e2e.faults import shim
from tests.harness.clients import v2, v3
from tests.harness.clients.http1 import MalformedResponse
from tests.harness.clients.wire import ConnectionEnded, ReadTimeout
from tests.harness.servers.cgroups import cluster_in_cgroups
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.servers.processes import ServerDied
from tests.harness.waiting import wait_until
from vard_http._util.memory_limit import MemoryLimit

pytestmark = pytest.mark.timeout(3600)

MAX_KEYS = 5000
CATCH_UP_SECONDS = 600
RETRY_SECONDS = 1


class Case(NamedTuple):
    keys: int
    value_bytes: int
    clients: int
    writes: int
    """These follow the creation of the keys."""
    limit_mib: int = 256
    api: str = "v2"
    name_bytes: int = 10
    deletions: float = 0
    sync_ms: int = 0
    misses_writes: bool = False
    """The cluster has three members, one of which is down after the creation of the keys."""


def keys_that_fill(share, limit_mib, key_and_value_bytes):
    """Returns the number of v2 keys that take this share of the memory for keys."""
    data_bytes = share * MemoryLimit(limit_mib << 20).for_keys() / 2
    return int(data_bytes / (key_and_value_bytes + 256))


def draw(seed):
    rng = random.Random(seed)
    limit_mib = rng.choice([256, 256, 400])
    value_bytes = rng.choice([4000, 40_000, 200_000, 1_000_000])
    name_bytes = rng.choice([10, 1000])
    share = rng.choice([0.1, 0.5, 0.9])
    return Case(
        keys=min(MAX_KEYS, keys_that_fill(share, limit_mib, name_bytes + value_bytes)),
        value_bytes=value_bytes,
        clients=rng.choice([4, 16, 100]),
        writes=min(3 * MAX_KEYS, (limit_mib << 20) // value_bytes),
        limit_mib=limit_mib,
        api=rng.choice(["v2", "v2", "v3"]),
        name_bytes=name_bytes,
        deletions=rng.choice([0, 0, 0.3]),
        sync_ms=rng.choice([0, 0, 20]),
        misses_writes=rng.random() < 0.5,
    )


def send(case, server, number, value):
    """Writes a key, or deletes it if `value` is None. Overload may fail the call."""
    key = f"{number % case.keys:0{case.name_bytes}}"
    # The body of a 429 is not JSON.
    failures = (OSError, ConnectionEnded, MalformedResponse, ReadTimeout, JSONDecodeError)
    with suppress(*failures, ServerDied):
        if case.api == "v3" and value is None:
            return "error" not in v3.post_v3(server, "kv/deleterange", key=v3.to_base64(key))
        if case.api == "v3":
            fields = {"key": v3.to_base64(key), "value": v3.to_base64(value)}
            return "error" not in v3.post_v3(server, "kv/put", **fields)
        with server.connect() as connection:
            if value is None:
                return connection.request("DELETE", f"/v2/keys/{key}").status in (200, 404)
            return v2.put(connection, key, value).status < 300
    return False


def assert_alive(servers):
    for server in servers:
        assert server.alive, f"{server.endpoint.name} was killed:\n{server.log()[-2000:]}"


def write_all(case, servers, numbers, deletions):
    def write(number):
        is_deletion = random.Random(number).random() < deletions
        value = None if is_deletion else str(number).ljust(case.value_bytes, "v")

        def succeeds():
            assert_alive(servers)
            return send(case, servers[number % len(servers)], number, value)

        wait_until(succeeds, "a write", CATCH_UP_SECONDS, interval=RETRY_SECONDS)

    with ThreadPoolExecutor(case.clients) as pool:
        list(pool.map(write, numbers))


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(Case(1000, 40_000, 16, 5000), id="overwrites", marks=pytest.mark.ci),
        pytest.param(Case(10, 200_000, 100, 1500, limit_mib=400, sync_ms=200), id="slow-disk"),
        pytest.param(
            Case(keys_that_fill(0.92, 256, 40_010), 40_000, 16, 2800, misses_writes=True),
            id="catching-up",
        ),
        *(pytest.param(draw(seed), id=f"seed-{seed}") for seed in range(12)),
    ],
)
def test_no_member_is_killed_and_all_serve_afterwards(case, tmp_path):
    library = shim.compiled() or pytest.skip(shim.MISSING)
    with ExitStack() as stack:

        def slow_disk(server):
            disk = shim.Shim(library, server.directory, tmp_path / str(server.port))
            stack.enter_context(closing(disk)).set(sync_delay_us=1000 * case.sync_ms)
            return disk.environment()

        size = 3 if case.misses_writes else 1
        cluster = stack.enter_context(cluster_in_cgroups(size, [], case.limit_mib << 20, slow_disk))
        servers = cluster.servers
        write_all(case, servers, range(case.keys), deletions=0)
        for server in servers[2:]:
            server.kill()
        write_all(case, servers[:2], range(case.keys, case.keys + case.writes), case.deletions)
        for server in servers[2:]:
            server.spawn()
        for server in servers:
            write_all(case, [server], [0], deletions=0)
        assert_alive(servers)
        print(case, "peaks in MiB:", [memory_bytes(each, "VmHWM") >> 20 for each in servers])
