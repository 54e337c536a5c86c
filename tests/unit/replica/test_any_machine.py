"""The turn replicates whatever it is given: here a list of words."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Iterable, Iterator
from pathlib import Path

import pytest

from tests.unit.replica.support import (
    FixedTimeoutSettings,
    InMemoryTransport,
    Network,
    new_storage,
    until,
)
from vard_http.raft import Change, Raft, Recovered, Settings
from vard_http.raft.messages import TimeoutNow
from vard_http.replica.replica import Replica
from vard_http.replica.start import EMPTY_SNAPSHOT
from vard_http.statemachine import UNFINISHED, Cluster, Member
from vard_http.storage import Storage

STEADY = Settings(heartbeat_interval=10, election_timeout=600_000, initial_election_advance=False)
"""No election but the one that is asked for: another one might drop a proposal."""


class Words:
    """machine.Machine. The outcome of a word is how many there were before."""

    stored_bytes = snapshot_bytes = own_snapshot_bytes = 0

    def __init__(self) -> None:
        self.words: list[str] = []
        self.cluster = Cluster()
        self.patient = False
        """Whether it goes through with a long word."""

    def encode(self, command: str) -> bytes:
        return command.encode()

    def decode(self, data: bytes) -> str:
        return data.decode()

    def check(self, data: bytes) -> None:
        self.decode(data)

    def apply(self, index: int, command: str) -> object:
        if command == "long" and not self.patient:
            return UNFINISHED
        self.words.append(command)
        return len(self.words) - 1

    def reconfigure(self, index: int, change: Change) -> None:
        members = {**self.cluster.members, change.node: Member(change.node, ())}
        self.cluster = Cluster(members, changed_at=index)

    def publish_command(self, now: int, me: int, name: str, client_urls: Iterable[str]) -> str:
        return f"hello from {name}"

    def due_commands(self, now: int, leader_seconds: float) -> Iterable[str]:
        return () if "tick" in self.words else ("tick",)

    def freeze(self) -> Iterator[bytes]:
        return iter([word.encode() for word in self.words])

    def freeze_persistent(self) -> Iterator[bytes]:
        return iter(())

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        return False

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.words = [chunk.decode() for chunk in chunks]

    def sweep(self) -> bool:
        return False

    def digest(self) -> str:
        return " ".join(self.words)


Trio = list[Replica[Words]]


def replica_of(storage: Storage, network: Network) -> Replica[Words]:
    me, recovered = storage.identity.node_id, storage.recover()
    start = Recovered(recovered.hard_state, EMPTY_SNAPSHOT, recovered.entries)
    network.replicas[me] = replica = Replica(
        FixedTimeoutSettings(
            name=f"n{me}", client_urls=(), snapshot_count=1000, election_timeout=0.05
        ),
        Raft(me, start, STEADY, random.Random(me), int(time.monotonic() * 1000)),
        storage,
        Words(),
        InMemoryTransport(network, me),
        applied=0,
    )
    return replica


@pytest.fixture
async def trio(tmp_path: Path) -> AsyncIterator[Trio]:
    """Three that have introduced themselves; the second leads."""
    network = Network()
    trio = [replica_of(new_storage(tmp_path / f"{me}", me, 3), network) for me in (1, 2, 3)]
    for replica in trio:
        replica.start()
    trio[1].receive(trio[0].me, TimeoutNow(trio[1].term))
    await asyncio.gather(*(replica.presence.published for replica in trio))
    yield trio
    for replica in trio:
        await replica.stop()


async def test_members_replicate_a_machine_that_is_no_store(trio: Trio) -> None:
    answered: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    trio[0].propose("word", answered.set_result)
    place = await answered
    assert trio[0].machine.words[place] == "word"
    await until(lambda: all("tick" in replica.machine.words for replica in trio))
    await until(lambda: len({replica.machine.digest() for replica in trio}) == 1)
    assert {f"hello from n{me}" for me in (1, 2, 3)} < set(trio[0].machine.words)


async def test_members_agree_on_more_while_a_long_command_is_carried_out(trio: Trio) -> None:
    answers: list[object] = []
    for word in ("long", "short"):
        trio[0].propose(word, answers.append)
    await until(lambda: all(replica.raft.commit_index > replica.applied for replica in trio))
    committed = trio[0].raft.commit_index
    trio[0].propose("shorter", answers.append)
    await until(lambda: all(replica.raft.commit_index > committed for replica in trio))
    assert answers == []
    for replica in trio:
        replica.machine.patient = True
    await until(lambda: len(answers) == 3)
    assert [trio[0].machine.words[place] for place in answers if isinstance(place, int)] == [
        "long",
        "short",
        "shorter",
    ]
