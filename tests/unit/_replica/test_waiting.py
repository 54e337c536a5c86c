"""How pending proposals and reads are batched and time out (v2 contract 11)."""

import asyncio
import time
from functools import partial
from pathlib import Path

import pytest

from tests.harness.in_process.replicas import (
    SLOW_ELECTIONS,
    AdjustableClock,
    Network,
    make_replica,
    new_storage,
    propose,
    put,
    read,
    start_with_first_as_leader,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.requests.proposals import PendingProposals
from vard_http._replica.requests.reads import READ_BATCH_SECONDS, LinearizableReads
from vard_http.raft import ReadState, Settings
from vard_http.raft.messages import ReadIndex

TIMED_OUT = b"etcdserver: request timed out"


def member_without_quorum(tmp_path: Path, timeout: float) -> ServerReplica:
    """Returns one member of a cluster of three, whose peers never start."""
    return make_replica(new_storage(tmp_path / "data", 1, 3), timeout=timeout)


async def test_without_a_leader_proposals_and_reads_time_out(tmp_path: Path) -> None:
    replica = member_without_quorum(tmp_path, timeout=0.03)
    replica.start()
    outcomes = await asyncio.wait_for(
        asyncio.gather(propose(replica), read(replica)), TIMEOUT_SECONDS
    )
    for outcome in outcomes:
        assert isinstance(outcome, ReplicaError)
        assert outcome.cause == TIMED_OUT
    assert replica.metrics.proposals_failed >= 1
    assert replica.metrics.reads_failed == 1
    await replica.stop()


async def test_a_timed_out_proposal_is_not_sent_later(tmp_path: Path) -> None:
    network = Network()
    clock = AdjustableClock()
    # An election can drop a member's publish proposal, which is repeated only after the timeout.
    make = partial(make_replica, network=network, settings=SLOW_ELECTIONS, timeout=1.0)
    first = make(new_storage(tmp_path / "1", 1, 3), clock=clock)
    first.start()
    proposed = propose(first, put(b"late"))
    clock.ahead += first.settings.request_timeout
    assert isinstance(await proposed, ReplicaError)
    others = [make(new_storage(tmp_path / f"{me}", me, 3)) for me in (2, 3)]
    for replica in others:
        replica.start()
    await until(lambda: all(replica.presence.published.done() for replica in (first, *others)))
    assert others[0].store.peek(b"/1/k") is None
    for replica in (first, *others):
        await replica.stop()


async def test_a_timeout_names_an_election_as_the_cause(tmp_path: Path) -> None:
    replica = member_without_quorum(tmp_path, timeout=0.03)
    replica.start()
    waiting = propose(replica)
    replica.leadership.elected_at = time.monotonic()
    outcome = await waiting
    assert isinstance(outcome, ReplicaError)
    assert outcome.cause == TIMED_OUT + b", possibly due to previous leader failure"
    await replica.stop()


async def test_a_timeout_names_a_lost_connection_as_the_cause(tmp_path: Path) -> None:
    network = Network()
    # Only the requested election takes place, and the follower never gives up on its leader.
    settings = Settings(
        heartbeat_interval=10, election_timeout=600_000, initial_election_advance=False
    )
    clock = AdjustableClock()
    replicas = [
        make_replica(
            new_storage(tmp_path / f"{me}", me, 3), network, settings=settings, clock=clock
        )
        for me in (1, 2, 3)
    ]
    await start_with_first_as_leader(replicas)
    follower = replicas[1]
    follower.leadership.elected_at = 0.0  # Otherwise the recent election counts as the cause.
    network.cut.add(follower.me)
    proposed = propose(follower)
    clock.ahead += follower.settings.request_timeout
    follower.scheduler.schedule()
    outcome = await proposed
    assert isinstance(outcome, ReplicaError)
    assert outcome.cause == TIMED_OUT + b", possibly due to connection lost"
    for replica in replicas:
        # A transfer to an unreachable member would wait for the whole election timeout.
        replica.leadership.transfer = partial(asyncio.sleep, 0)
        await replica.stop()


async def test_concurrent_reads_share_one_read_index_request(trio: list[ServerReplica]) -> None:
    follower = next(replica for replica in trio if not replica.is_leader)
    network: Network = follower.transport.network  # type: ignore[attr-defined]
    network.sent.clear()
    assert await asyncio.gather(*(read(follower) for _ in range(20))) == [None] * 20
    requested = [message for source, _, message in network.sent if isinstance(message, ReadIndex)]
    assert len(requested) == 1


async def test_a_read_sees_every_earlier_acknowledged_write(trio: list[ServerReplica]) -> None:
    leader = next(replica for replica in trio if replica.is_leader)
    follower = next(replica for replica in trio if not replica.is_leader)
    for number in range(20):
        await propose(leader, put(b"%d" % number))
        assert await read(follower) is None
        assert follower.store.get(b"/1/k", now=0).to_json().count(b'"value":"%d"' % number) == 1


def test_request_numbers_differ_between_members_and_runs() -> None:
    first = PendingProposals(0x10001, 5)
    other = PendingProposals(2, 5)
    numbers = {
        pending.add(put(), lambda _: None, 0.0) for pending in (first, other) for _ in range(100)
    }
    assert len(numbers) == 200
    later = PendingProposals(0x10001, 1 << 40)
    assert later.add(put(), lambda _: None, 0.0) not in numbers


def test_pop_removes_a_pending_proposal() -> None:
    pending = PendingProposals(1, 0)
    number = pending.add(put(), lambda _: None, 1.0)
    assert number in pending
    assert pending.pop(number).started == 1.0
    assert len(pending) == 0


def test_only_old_proposals_expire() -> None:
    pending = PendingProposals(1, 0)
    early = pending.add(put(), lambda _: None, 1.0)
    late = pending.add(put(), lambda _: None, 2.0)
    assert [waiting.started for waiting in pending.pop_expired(1.5)] == [1.0]
    assert early not in pending
    assert late in pending


@pytest.fixture
def reads() -> LinearizableReads:
    return LinearizableReads(100)


def test_a_batch_is_requested_again_until_it_is_confirmed(reads: LinearizableReads) -> None:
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


def test_unknown_and_repeated_confirmations_are_ignored(reads: LinearizableReads) -> None:
    reads.add(lambda _: None, 1.0)
    list(reads.contexts_to_request(1.0, 0.5))
    reads.confirm(ReadState(99, 1))
    reads.confirm(ReadState(101, 7))
    reads.confirm(ReadState(101, 3))
    assert list(reads.pop_ready(6)) == []


def test_expiring_a_read_does_not_affect_the_rest_of_its_batch(reads: LinearizableReads) -> None:
    for started in (1.0, 2.0):
        reads.add(lambda _: None, started)
    list(reads.contexts_to_request(2.0, 1.5))
    assert [read.started for read in reads.pop_expired(1.5)] == [1.0]
    reads.confirm(ReadState(101, 1))
    assert [read.started for read in reads.pop_ready(1)] == [2.0]


@pytest.mark.parametrize(
    ("applied", "later", "requested"),
    [
        (None, READ_BATCH_SECONDS / 2, []),
        (None, READ_BATCH_SECONDS, [102]),
        (6, READ_BATCH_SECONDS / 2, []),
        (6, READ_BATCH_SECONDS, [102]),
        (7, 0.0, [102]),
    ],
    ids=["in flight", "in flight for long", "confirmed", "confirmed for long", "served"],
)
def test_new_reads_wait_until_the_latest_batch_is_served(
    reads: LinearizableReads, applied: int | None, later: float, requested: list[int]
) -> None:
    reads.add(lambda _: None, 1.0)
    list(reads.contexts_to_request(1.0, 0.5))
    reads.add(lambda _: None, 1.0)
    if applied is not None:
        reads.confirm(ReadState(101, 7))
        reads.pop_ready(applied)
    assert list(reads.contexts_to_request(1.0 + later, 0.5)) == requested


def test_unbatched_reads_expire_too(reads: LinearizableReads) -> None:
    for started in (1.0, 2.0):
        reads.add(lambda _: None, started)
    assert [read.started for read in reads.pop_expired(1.5)] == [1.0]
    assert [read.started for read in reads.pop_expired(2.5)] == [2.0]
    assert not reads


def test_a_repeated_read_index_request_counts_as_slow() -> None:
    reads = LinearizableReads(0)
    reads.add(lambda _: None, 1.0)
    assert (list(reads.contexts_to_request(1.0, retry_before=0.5)), reads.retries) == ([1], 0)
    assert (list(reads.contexts_to_request(2.0, retry_before=1.5)), reads.retries) == ([1], 1)


async def test_a_leaders_pause_counts_as_a_late_heartbeat_for_each_follower(tmp_path: Path) -> None:
    network = Network()
    clock = AdjustableClock()
    settings = Settings(heartbeat_interval=60_000, election_timeout=3_600_000)
    replicas = [
        make_replica(new_storage(tmp_path / str(n), n, 3), network, settings=settings, clock=clock)
        for n in (1, 2, 3)
    ]
    await start_with_first_as_leader(replicas)
    clock.ahead += 121
    await propose(replicas[0])
    assert [replica.metrics.late_heartbeats for replica in replicas] == [2, 0, 0]
    for replica in reversed(replicas):
        replica.leadership.transfer = partial(asyncio.sleep, 0)
        await replica.stop()


@pytest.mark.parametrize(
    "close",
    [
        lambda reads: list(reads.contexts_to_request(1.0, 0.0)),
        lambda reads: reads.record_new_leader(),
        lambda reads: list(reads.pop_expired(1.0)),
    ],
)
def test_no_read_joins_one_that_is_sent_old_or_failed(close) -> None:
    reads = LinearizableReads(0)
    reads.add(print, 1.0, fail_on_leader_change=True)
    assert reads.can_join(print, 1.001)
    assert not reads.can_join(print, 2.0)
    close(reads)
    assert not reads.can_join(print, 1.001)
