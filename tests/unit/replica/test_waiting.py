"""Proposals and reads that wait: in batches, and not for ever (contract 11)."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from tests.harness.timeouts import PATIENCE
from tests.unit.replica.support import (
    AdjustableClock,
    Network,
    make_replica,
    new_storage,
    propose,
    put,
    read,
    until,
)
from vard_http.raft import ReadState, Settings
from vard_http.raft.messages import ReadIndex
from vard_http.replica import ReplicaError, ServerReplica
from vard_http.replica.proposals import PendingProposals
from vard_http.replica.reads import READ_BATCH_SECONDS, LinearizableReads

TIMED_OUT = b"etcdserver: request timed out"


def alone(tmp_path: Path, patience: float) -> ServerReplica:
    """One of three members, the others of which never come."""
    return make_replica(new_storage(tmp_path / "data", 1, 3), timeout=patience)


async def test_without_a_leader_proposals_and_reads_time_out(tmp_path: Path) -> None:
    node = alone(tmp_path, patience=0.03)
    node.start()
    outcomes = await asyncio.wait_for(asyncio.gather(propose(node), read(node)), PATIENCE)
    for outcome in outcomes:
        assert isinstance(outcome, ReplicaError)
        assert outcome.cause == TIMED_OUT
    assert node.metrics.proposals_failed >= 1
    assert node.metrics.reads_failed == 1
    await node.stop()


async def test_what_has_timed_out_is_not_proposed_later(tmp_path: Path) -> None:
    network = Network()
    clock = AdjustableClock()
    first = make_replica(new_storage(tmp_path / "1", 1, 3), network, clock=clock)
    first.start()
    proposed = propose(first, put(b"late"))
    clock.ahead += first.settings.request_timeout
    assert isinstance(await proposed, ReplicaError)
    others = [make_replica(new_storage(tmp_path / f"{me}", me, 3), network) for me in (2, 3)]
    for node in others:
        node.start()
    await until(lambda: all(node.presence.published.done() for node in (first, *others)))
    assert others[0].store.peek(b"/1/k") is None
    for node in (first, *others):
        await node.stop()


async def test_an_election_meanwhile_is_named_as_the_cause(tmp_path: Path) -> None:
    node = alone(tmp_path, patience=0.03)
    node.start()
    waiting = propose(node)
    node.leadership.elected_at = time.monotonic()
    outcome = await waiting
    assert isinstance(outcome, ReplicaError)
    assert outcome.cause == TIMED_OUT + b", possibly due to previous leader failure"
    await node.stop()


async def test_a_lost_connection_to_the_leader_is_named_as_the_cause(tmp_path: Path) -> None:
    network = Network()
    settings = Settings(heartbeat_interval=20, election_timeout=500)
    nodes = [
        make_replica(
            new_storage(tmp_path / f"{me}", me, 3), network, settings=settings, timeout=0.1
        )
        for me in (1, 2, 3)
    ]
    for node in nodes:
        node.start()
    await until(lambda: all(node.presence.published.done() for node in nodes))
    follower = next(node for node in nodes if not node.is_leader)
    follower.leadership.elected_at = 0.0  # else the election just now counts as the cause
    network.cut.add(follower.me)
    outcome = await propose(follower)
    assert isinstance(outcome, ReplicaError)
    assert outcome.cause == TIMED_OUT + b", possibly due to connection lost"
    for node in nodes:
        await node.stop()


async def test_reads_that_come_together_ask_once(trio: list[ServerReplica]) -> None:
    follower = next(node for node in trio if not node.is_leader)
    network: Network = follower.transport.network  # type: ignore[attr-defined]
    network.sent.clear()
    assert await asyncio.gather(*(read(follower) for _ in range(20))) == [None] * 20
    asked = [message for source, _, message in network.sent if isinstance(message, ReadIndex)]
    assert len(asked) == 1


async def test_a_read_sees_what_was_answered_before_it(trio: list[ServerReplica]) -> None:
    leader = next(node for node in trio if node.is_leader)
    follower = next(node for node in trio if not node.is_leader)
    for number in range(20):
        await propose(leader, put(b"%d" % number))
        assert await read(follower) is None
        assert follower.store.get(b"/1/k", now=0).to_json().count(b'"value":"%d"' % number) == 1


def test_request_numbers_are_the_nodes_own() -> None:
    one, other = PendingProposals(0x10001, 5), PendingProposals(2, 5)
    numbers = {
        pending.add(put(), lambda _: None, 0.0) for pending in (one, other) for _ in range(100)
    }
    assert len(numbers) == 200
    later = PendingProposals(0x10001, 1 << 40)
    assert later.add(put(), lambda _: None, 0.0) not in numbers


def test_who_waits_for_a_proposal_is_taken_once() -> None:
    pending = PendingProposals(1, 0)
    number = pending.add(put(), lambda _: None, 1.0)
    assert number in pending
    assert pending.pop(number).started == 1.0
    assert len(pending) == 0


def test_only_proposals_from_before_are_overdue() -> None:
    pending = PendingProposals(1, 0)
    early = pending.add(put(), lambda _: None, 1.0)
    late = pending.add(put(), lambda _: None, 2.0)
    assert [waiting.started for waiting in pending.pop_expired(1.5)] == [1.0]
    assert early not in pending
    assert late in pending


@pytest.fixture
def reads() -> LinearizableReads:
    return LinearizableReads(100)


def test_a_batch_is_asked_for_again_until_it_is_confirmed(reads: LinearizableReads) -> None:
    reads.add(lambda _: None, 1.0)
    assert list(reads.contexts_to_request(1.0, 0.5)) == [101]
    assert list(reads.contexts_to_request(1.2, 0.7)) == []
    assert list(reads.contexts_to_request(1.6, 1.1)) == [101]
    reads.confirm(ReadState(101, 7))
    assert list(reads.contexts_to_request(9.0, 8.5)) == []


def test_a_batch_is_served_once_its_index_is_applied(reads: LinearizableReads) -> None:
    for started in (1.0, 2.0):
        reads.add(lambda _: None, started)
    list(reads.contexts_to_request(2.0, 1.5))
    assert list(reads.pop_ready(100)) == []
    reads.confirm(ReadState(101, 7))
    assert list(reads.pop_ready(6)) == []
    assert [read.started for read in reads.pop_ready(7)] == [1.0, 2.0]
    assert not reads


def test_the_first_confirmation_counts_and_others_are_nobodys(reads: LinearizableReads) -> None:
    reads.add(lambda _: None, 1.0)
    list(reads.contexts_to_request(1.0, 0.5))
    reads.confirm(ReadState(99, 1))
    reads.confirm(ReadState(101, 7))
    reads.confirm(ReadState(101, 3))
    assert list(reads.pop_ready(6)) == []


def test_overdue_reads_leave_the_others_of_their_batch(reads: LinearizableReads) -> None:
    for started in (1.0, 2.0):
        reads.add(lambda _: None, started)
    list(reads.contexts_to_request(2.0, 1.5))
    assert [read.started for read in reads.pop_expired(1.5)] == [1.0]
    reads.confirm(ReadState(101, 1))
    assert [read.started for read in reads.pop_ready(1)] == [2.0]


@pytest.mark.parametrize(
    ("confirmed", "later", "asked"),
    [(False, READ_BATCH_SECONDS / 2, []), (False, READ_BATCH_SECONDS, [102]), (True, 0.0, [102])],
    ids=["under way", "under way for long", "confirmed"],
)
def test_new_reads_gather_while_a_confirmation_is_under_way(
    reads: LinearizableReads, confirmed: bool, later: float, asked: list[int]
) -> None:
    reads.add(lambda _: None, 1.0)
    list(reads.contexts_to_request(1.0, 0.5))
    reads.add(lambda _: None, 1.0)
    if confirmed:
        reads.confirm(ReadState(101, 7))
    assert list(reads.contexts_to_request(1.0 + later, 0.5)) == asked


def test_reads_that_no_turn_has_asked_for_are_overdue_too(reads: LinearizableReads) -> None:
    for started in (1.0, 2.0):
        reads.add(lambda _: None, started)
    assert [read.started for read in reads.pop_expired(1.5)] == [1.0]
    assert [read.started for read in reads.pop_expired(2.5)] == [2.0]
    assert not reads
