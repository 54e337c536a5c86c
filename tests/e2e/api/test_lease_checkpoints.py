"""Checks that a lease keeps its remaining time over a crash, and in a snapshot."""

import time
from pathlib import Path

import pytest

from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.v2 import metric_samples
from tests.harness.clients.v3 import post_v3, put
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.servers.processes import Server, start_server
from tests.harness.waiting import wait_until
from vard_http._backup.etcd.database import read_database
from vard_http._statemachine.mvcc.log.apply import V3Applier

TTL_SECONDS = 600
FLAGS = [
    "--feature-gates=LeaseCheckpoint=true",
    "--heartbeat-interval=20",
    "--election-timeout=200",
]


def remaining(server: Server) -> int:
    return int(post_v3(server, "lease/timetolive", ID=7)["TTL"])


def applied_index(server: Server) -> float:
    return metric_samples(server)["etcd_server_proposals_applied_total", frozenset()]


@pytest.mark.etcd
def test_a_lease_keeps_its_remaining_time_until_it_is_renewed(tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    with start_server("vard", FLAGS) as server:
        post_v3(server, "lease/grant", ID=7, TTL=TTL_SECONDS)
        put(server, "k", "v", lease=7)
        before = applied_index(server)
        wait_until(lambda: applied_index(server) >= before + 2, "two checkpoints are applied")
        # Each is at least a second lower than the one before, and the second follows after two.
        at_most = TTL_SECONDS - 3
        etcdctl("--endpoints", server.endpoint.client_url, "snapshot", "save", file)
        server.restart()
        assert TTL_SECONDS / 2 < remaining(server) <= at_most

        renewed_at = time.monotonic()
        assert post_v3(server, "lease/keepalive", ID=7)["result"]["TTL"] == str(TTL_SECONDS)
        server.restart()
        rounded_up = remaining(server) + 1
        assert rounded_up >= TTL_SECONDS - (time.monotonic() - renewed_at)

    restored = V3Applier(MemoryRows())
    read_database(file, restored)
    assert 0 < restored.store.leases.find(7).checkpoint <= at_most
