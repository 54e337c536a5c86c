"""Checks that a replica works with any state machine, here a list of words."""

import asyncio
import random
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.harness.in_process.replicas import (
    FixedTimeoutSettings,
    InMemoryTransport,
    Network,
    new_storage,
)
from tests.harness.waiting import until
from tests.unit._replica.words import Words
from vard_http._replica.replica import Replica
from vard_http._replica.start import EMPTY_SNAPSHOT
from vard_http._storage import Storage
from vard_http.raft import Raft, Recovered, Settings
from vard_http.raft.messages import TimeoutNow

NO_ELECTION_TIMEOUT = Settings(
    heartbeat_interval=10, election_timeout=600_000, initial_election_advance=False
)
"""Only the requested election takes place, because another one could drop a proposal."""


Trio = list[Replica[Words]]


def replica_of(storage: Storage, network: Network) -> Replica[Words]:
    me = storage.identity.node_id
    recovered = storage.recover()
    state = Recovered(recovered.hard_state, EMPTY_SNAPSHOT, recovered.entries)
    network.replicas[me] = replica = Replica(
        FixedTimeoutSettings(
            name=f"n{me}", client_urls=(), snapshot_count=1000, election_timeout=0.05
        ),
        Raft(me, state, NO_ELECTION_TIMEOUT, random.Random(me), int(time.monotonic() * 1000)),
        storage,
        Words(),
        InMemoryTransport(network, me),
        applied=0,
    )
    return replica


@pytest.fixture
async def trio(tmp_path: Path) -> AsyncIterator[Trio]:
    """Yields three published replicas, of which the second is the leader."""
    network = Network()
    trio = [replica_of(new_storage(tmp_path / f"{me}", me, 3), network) for me in (1, 2, 3)]
    for replica in trio:
        replica.start()
    trio[1].raft_loop.receive(trio[0].me, TimeoutNow(trio[1].term))
    await asyncio.gather(*(replica.presence.published for replica in trio))
    yield trio
    for replica in trio:
        await replica.stop()


async def test_members_replicate_a_custom_state_machine(trio: Trio) -> None:
    future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    trio[0].proposals.propose("word", future.set_result)
    position = await future
    assert trio[0].machine.words[position] == "word"
    await until(lambda: all("tick" in replica.machine.words for replica in trio))
    await until(lambda: len({replica.machine.digest() for replica in trio}) == 1)
    assert {f"hello from n{me}" for me in (1, 2, 3)} < set(trio[0].machine.words)


async def test_entries_are_committed_while_a_long_command_is_applied(trio: Trio) -> None:
    outcomes: list[object] = []
    for word in ("long", "short"):
        trio[0].proposals.propose(word, outcomes.append)
    await until(lambda: all(replica.raft.commit_index > replica.applied for replica in trio))
    committed = trio[0].raft.commit_index
    trio[0].proposals.propose("shorter", outcomes.append)
    await until(lambda: all(replica.raft.commit_index > committed for replica in trio))
    assert outcomes == []
    for replica in trio:
        replica.machine.finishes_long_commands = True
    await until(lambda: len(outcomes) == 3)
    assert [
        trio[0].machine.words[position] for position in outcomes if isinstance(position, int)
    ] == [
        "long",
        "short",
        "shorter",
    ]
