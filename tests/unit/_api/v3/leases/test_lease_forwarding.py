"""Tests that forward lease queries to a leader that is missing, silent, undecided or older."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from tests.harness.in_process.v3_api import run_loop
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._api.v3.leases import lease_forwarding
from vard_http._api.v3.leases.lease_forwarding import LeaseForwarder
from vard_http._api.v3.leases.lessor import UNDECIDED, LeaseQuery
from vard_http._statemachine.mvcc.errors import NO_LEADER, TIMED_OUT, TOO_MANY_REQUESTS

RENEW = LeaseQuery(1, True, b"user")
NEVER = 3600


class Follower:
    """Runs a forwarder on a fake replica whose leader is member 2, and collects the results."""

    def __init__(self, send_queries, election_timeout=0.02, request_timeout=TIMEOUT_SECONDS):
        self.results = []
        self._observers = []
        self._replica = SimpleNamespace(
            clock=time,
            settings=SimpleNamespace(
                request_timeout=request_timeout, election_timeout=election_timeout
            ),
            is_leader=False,
            leader=2,
            leadership=SimpleNamespace(add_observer=self._observers.append),
        )
        self._forwarder = LeaseForwarder(self._replica, None, send_queries)
        self.close = self._forwarder.close

    def submit(self, query):
        self._forwarder.submit(query, self.results.append)

    def change_leader(self, leader):
        self._replica.leader = leader
        for observer in self._observers:
            observer()


async def unreachable(_member, _queries):
    return None


async def silent(_member, _queries):
    await asyncio.Event().wait()


async def undecided(_member, queries):
    return [UNDECIDED] * len(queries)


@pytest.mark.parametrize(
    ("leader", "status"), [(unreachable, NO_LEADER), (silent, NO_LEADER), (undecided, TIMED_OUT)]
)
async def test_a_query_without_a_result_fails_as_unavailable(leader, status):
    follower = Follower(leader, request_timeout=0.14)
    follower.submit(RENEW)
    await until(lambda: follower.results)
    assert follower.results[0].status == status
    follower.close()


async def test_a_result_counts_even_after_an_election_timeout_and_only_once():
    attempts = []

    async def slow(_member, _queries):
        response = asyncio.get_running_loop().create_future()
        attempts.append(response)
        return await response

    follower = Follower(slow)
    follower.submit(RENEW)
    await until(lambda: len(attempts) >= 2)  # The retry shows that the timeout has passed.
    attempts[0].set_result([5])
    await until(lambda: follower.results)
    attempts[1].set_result([4])
    await run_loop()
    assert follower.results == [5]
    follower.close()


async def test_a_new_leader_is_queried_without_waiting_for_the_old_one():
    queried = []

    async def leaders(member, queries):
        queried.append(member)
        return [5] if member == 3 else await silent(member, queries)

    follower = Follower(leaders, election_timeout=NEVER, request_timeout=NEVER)
    follower.submit(RENEW)
    await until(lambda: queried)
    follower.change_leader(3)
    await until(lambda: follower.results == [5])
    follower.close()


async def test_queries_beyond_the_limit_are_rejected(monkeypatch):
    monkeypatch.setattr(lease_forwarding, "MAX_PENDING_QUERIES", 5)
    follower = Follower(unreachable)
    for _ in range(7):
        follower.submit(RENEW)
    assert [error.status for error in follower.results] == [TOO_MANY_REQUESTS] * 2
    follower.close()


async def test_queries_share_batches_of_bounded_size():
    batch_sizes = []

    async def leader(_member, queries):
        batch_sizes.append(len(lease_forwarding.encode_results(queries)))
        return [5] * len(queries)

    follower = Follower(leader)
    for _ in range(1000):
        follower.submit(LeaseQuery(1, True, b"u" * 1000))
    await until(lambda: len(follower.results) == 1000)
    assert len(batch_sizes) < 20
    assert max(batch_sizes) < lease_forwarding.MAX_BATCH_BYTES
    follower.close()


async def test_a_slow_batch_does_not_delay_the_next():
    batches = []

    async def leader(member, queries):
        batches.append(queries)
        return await silent(member, queries) if RENEW in queries else [9]

    follower = Follower(leader, election_timeout=NEVER, request_timeout=NEVER)
    follower.submit(RENEW)
    await until(lambda: batches)
    follower.submit(LeaseQuery(2, True, b"user"))
    await until(lambda: follower.results == [9])
    follower.close()
