"""Fixtures that provide running clusters of one and of three replicas."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.harness.in_process.replicas import (
    SLOW_ELECTIONS,
    Network,
    make_replica,
    new_storage,
    start_with_first_as_leader,
    wait_until_ready,
)
from vard_http._replica import ServerReplica
from vard_http._storage import Storage


@pytest.fixture
def storage(tmp_path: Path) -> Storage:
    """Returns the storage of a new single-member cluster. The replica that uses it closes it."""
    return new_storage(tmp_path / "data")


@pytest.fixture
async def replica(storage: Storage) -> AsyncIterator[ServerReplica]:
    """Yields a single-member cluster that is ready to serve requests."""
    replica = make_replica(storage)
    replica.start()
    await wait_until_ready(replica)
    yield replica
    await replica.stop()


@pytest.fixture
async def trio(tmp_path: Path) -> AsyncIterator[list[ServerReplica]]:
    """Yields a three-member cluster, on its own network, that is ready to serve requests."""
    network = Network()
    replicas = [
        make_replica(new_storage(tmp_path / f"{me}", me, 3), network, settings=SLOW_ELECTIONS)
        for me in (1, 2, 3)
    ]
    await start_with_first_as_leader(replicas)
    yield replicas
    await asyncio.gather(*(replica.stop() for replica in replicas))
