from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.unit.replica.support import (
    SLOW_ELECTIONS,
    Network,
    make_replica,
    new_storage,
    start_with_first_as_leader,
    wait_until_ready,
)
from vard_http.replica import ServerReplica
from vard_http.storage import Storage


@pytest.fixture
def storage(tmp_path: Path) -> Storage:
    """That of a cluster of one which has not started; its node closes it."""
    return new_storage(tmp_path / "data")


@pytest.fixture
async def node(storage: Storage) -> AsyncIterator[ServerReplica]:
    """A cluster of one that has settled."""
    node = make_replica(storage)
    node.start()
    await wait_until_ready(node)
    yield node
    await node.stop()


@pytest.fixture
async def trio(tmp_path: Path) -> AsyncIterator[list[ServerReplica]]:
    """A cluster of three that has settled, on a network of its own."""
    network = Network()
    nodes = [
        make_replica(new_storage(tmp_path / f"{me}", me, 3), network, settings=SLOW_ELECTIONS)
        for me in (1, 2, 3)
    ]
    await start_with_first_as_leader(nodes)
    yield nodes
    await asyncio.gather(*(node.stop() for node in nodes))
