"""Questions about leases when the leader is missing, silent, undecided or of an older version."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as HttpServer

from tests.harness.timeouts import PATIENCE
from tests.unit.replica.support import until
from vard_http.v3.mvcc.errors import NO_LEADER, TIMED_OUT, TOO_MANY_REQUESTS
from vard_http.v3.services import lease_forwarding
from vard_http.v3.services.lease_forwarding import LeaseForwarder, PeerClient
from vard_http.v3.services.lessor import UNDECIDED, LeaseQuery

RENEW = LeaseQuery(1, True, b"user")


def follower(ask_member, election_timeout=0.02, request_timeout=None):
    settings = SimpleNamespace(
        request_timeout=request_timeout or 7 * election_timeout, election_timeout=election_timeout
    )
    node = SimpleNamespace(clock=time, settings=settings, is_leader=False, leader=2)
    observers = []
    node.leadership = SimpleNamespace(observers=observers, add_observer=observers.append)
    return LeaseForwarder(node, None, ask_member)


async def refusing(_member, _questions):
    return None


async def silent(_member, _questions):
    await asyncio.Event().wait()


async def undecided(_member, questions):
    return [UNDECIDED] * len(questions)


@pytest.mark.parametrize(
    ("leader", "status"), [(refusing, NO_LEADER), (silent, NO_LEADER), (undecided, TIMED_OUT)]
)
async def test_a_question_without_an_answer_ends_as_unavailable(leader, status):
    asking, told = follower(leader), []
    asking.ask(RENEW, told.append)
    await until(lambda: bool(told))
    assert told[0].status == status
    asking.close()


async def test_an_answer_that_takes_longer_than_an_election_timeout_arrives():
    async def slow(_member, _questions):
        await asyncio.sleep(0.35)
        return [5]

    asking, told = follower(slow, election_timeout=0.3), []
    asking.ask(RENEW, told.append)
    await until(lambda: bool(told))
    assert told == [5]


async def test_a_new_leader_is_asked_without_waiting_for_the_old_one():
    asked, told = [], []

    async def leaders(member, questions):
        asked.append(member)
        return [5] if member == 3 else await silent(member, questions)

    asking = follower(leaders, election_timeout=3600)
    asking.ask(RENEW, told.append)
    await until(lambda: bool(asked))
    asking._node.leader = 3
    for observer in asking._node.leadership.observers:
        observer()
    await until(lambda: told == [5])


async def test_a_flood_of_keepalives_without_a_leader_is_refused_not_kept(monkeypatch):
    monkeypatch.setattr(lease_forwarding, "MAX_PENDING_QUERIES", 5)
    asking, told = follower(refusing), []
    for _ in range(7):
        asking.ask(RENEW, told.append)
    assert [error.status for error in told] == [TOO_MANY_REQUESTS] * 2
    asking.close()


async def test_questions_share_batches_of_bounded_size():
    sizes, told = [], []

    async def leader(_member, questions):
        sizes.append(len(lease_forwarding.encode_results(questions)))
        return [5] * len(questions)

    asking = follower(leader)
    for _ in range(1000):
        asking.ask(LeaseQuery(1, True, b"u" * 1000), told.append)
    await until(lambda: len(told) == 1000)
    assert len(sizes) < 20
    assert max(sizes) < lease_forwarding.MAX_BATCH_BYTES


async def test_a_leader_of_version_0_5_is_asked_without_users():
    async def old_leader(request):
        questions = await request.json()
        if any(len(question) != 2 for question in questions):
            return web.Response(status=400)
        return web.json_response([5] * len(questions))

    app = web.Application()
    app.router.add_post(lease_forwarding.PATH.decode(), old_leader)
    async with HttpServer(app) as server:
        leader = SimpleNamespace(peer_urls=[f"http://127.0.0.1:{server.port}"])
        client = PeerClient(SimpleNamespace(cluster=SimpleNamespace(members={2: leader})), None)
        assert await client.send_queries(2, [RENEW]) == [5]
        await client.close()


async def test_of_two_attempts_the_first_answer_counts_once():
    attempts, told = [], []

    async def slow(_member, questions):
        attempts.append(answers := asyncio.get_running_loop().create_future())
        return await answers

    asking = follower(slow, request_timeout=PATIENCE)
    asking.ask(RENEW, told.append)
    await until(lambda: len(attempts) >= 2)
    first, second, *_ = attempts
    first.set_result([5])
    second.set_result([5])
    await until(lambda: bool(told))
    await asyncio.sleep(0.05)
    assert told == [5]
    asking.close()


async def test_a_slow_batch_does_not_hold_back_the_next():
    batches, told = [], []

    async def leader(member, questions):
        batches.append(questions)
        return await silent(member, questions) if RENEW in questions else [9]

    asking = follower(leader, election_timeout=3600)
    asking.ask(RENEW, told.append)
    await until(lambda: bool(batches))
    asking.ask(LeaseQuery(2, True, b"user"), told.append)
    await until(lambda: told == [9])
    asking.close()
