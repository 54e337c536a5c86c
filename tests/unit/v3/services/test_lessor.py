"""Leases on real replicas in one event loop: lost leadership, stalls, long applies, permissions."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

import pytest

from tests.harness.timeouts import PATIENCE
from tests.unit.replica.support import (
    AdjustableClock,
    Network,
    make_replica,
    new_storage,
    put,
    start_with_first_as_leader,
    until,
    wait_until_ready,
)
from tests.unit.v3.support import methods_of
from vard_http.net.memory import MemoryBudget
from vard_http.raft import Propose, Settings
from vard_http.raft.messages import TimeoutNow
from vard_http.replica import NotLeader, await_callback
from vard_http.v2.store import Set
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb import administration as users
from vard_http.v3.pb import messages as pb
from vard_http.v3.rpc.calls import LocalCall
from vard_http.v3.services import lessor
from vard_http.v3.services.lease_forwarding import LeaseForwarder
from vard_http.v3.services.lessor import UNDECIDED, LeaseQuery, Lessor
from vard_http.v3.services.member import MemberHost

NO_ELECTIONS = Settings(heartbeat_interval=10, election_timeout=3_600_000)
RENEW = LeaseQuery(7, renew=True)
LONG_DELETE = pb.DeleteRangeRequest(key=b"long apply")


class Member:
    """A replica with the Lease service. While `slow`, it does not finish applying LONG_DELETE."""

    def __init__(self, directory, number, size, network, members):
        self.clock = AdjustableClock()
        storage = new_storage(directory / str(number), number, size)
        self.node = make_replica(storage, network, settings=NO_ELECTIONS, clock=self.clock)
        self.host = MemberHost(self.node, 1 << 20, 1 << 30, MemoryBudget())
        self.lessor = Lessor(self.node, None)
        self.relay = LeaseForwarder(
            self.node, self.lessor, lambda to, asked: members[to - 1].relay.answer_member(asked)
        )
        self.methods = methods_of(self.host, self.lessor, self.relay)
        self.slow = False
        self.applying = False
        self._apply, self.node.v3.apply = self.node.v3.apply, self._apply_slowly

    def _apply_slowly(self, index, kind, body):
        self.applying = self.slow and LONG_DELETE.key in body
        return None if self.applying else self._apply(index, kind, body)

    def has(self, lease):
        return self.host.store.leases.get(lease) is not None

    def propose(self, request):
        outcome = asyncio.get_running_loop().create_future()
        self.host.propose(request, "", outcome.set_result)
        return outcome

    async def grant(self, lease, ttl):
        self.lessor.prepare_grant()
        await self.propose(pb.LeaseGrantRequest(ID=lease, TTL=ttl))

    def answer(self, *questions):
        answers = asyncio.get_running_loop().create_future()
        self.lessor.resolve(questions, answers.set_result)
        return answers

    def call(self, name, request, user=b""):
        """The first response of a method of the Lease service."""
        call = LocalCall({}, "client", (user,) if user else ())
        method = self.methods[f"/etcdserverpb.Lease/{name}".encode()]
        if name == "LeaseKeepAlive":
            method.open(call).receive(request)
        else:
            method.handle(call, request)
        return call.response

    def keep_alive(self, lease, user=b""):
        return self.call("LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=lease), user)

    async def close(self):
        self.lessor.close()
        self.relay.close()
        self.host.close()
        self.node.leadership.transfer = partial(asyncio.sleep, 0)
        await self.node.stop()


@contextlib.asynccontextmanager
async def cluster(directory, size=3):
    """The network, the leader, and the other members."""
    network, members = Network(), []
    members += [Member(directory, n, size, network, members) for n in range(1, size + 1)]
    try:
        async with asyncio.timeout(PATIENCE):
            if size == 1:
                members[0].node.start()
                await wait_until_ready(members[0].node)
            else:
                await start_with_first_as_leader([member.node for member in members])
            yield network, *members
    finally:
        for member in members:
            await member.close()


async def elect(member, replaced, network=None):
    """Have `member` take over; if `network` is given, without `replaced` hearing of it."""
    await until(lambda: member.node.applied == replaced.node.raft.state.log.last_index)
    if network is not None:
        network.cut = {replaced.node.me}
    member.node.receive(replaced.node.me, TimeoutNow(member.node.term))
    await until(lambda: member.node.is_ready_leader)


async def checks(count):
    """Let about so many periodic checks pass."""
    for _ in range(count):
        await asyncio.sleep(lessor.LEASE_CHECK_INTERVAL_SECONDS)


async def begin_long_apply(leader, *others):
    for member in (leader, *others):
        member.slow = True
    leader.propose(LONG_DELETE)
    await until(lambda: all(member.applying for member in (leader, *others)))


@pytest.fixture(autouse=True)
def _frequent_checks(monkeypatch):
    monkeypatch.setattr(lessor, "LEASE_CHECK_INTERVAL_SECONDS", 0.01)


async def test_an_expired_lease_is_revoked_once(tmp_path):
    async with cluster(tmp_path) as (_, leader, follower, _):
        await leader.grant(7, 0)
        await until(lambda: not leader.has(7))
        assert (await follower.keep_alive(7)).TTL == 0
        assert leader.host.store.done.expired == 1


async def test_a_deposed_leader_neither_confirms_nor_revokes(tmp_path):
    async with cluster(tmp_path) as (network, old, new, _):
        await old.grant(7, 20)
        await elect(new, old, network)
        answers = old.answer(RENEW, LeaseQuery(7, renew=False), LeaseQuery(8, renew=True))
        old.clock.ahead += 25
        await checks(5)
        assert old.node.is_leader
        assert not answers.done()
        network.cut = set()
        assert await answers is None
        assert (await old.keep_alive(7)).TTL == 20
        assert not [m for source, _, m in network.sent if source == 1 and type(m) is Propose]


async def test_a_leaders_proposal_does_not_survive_into_its_next_term(tmp_path):
    async with cluster(tmp_path) as (_, first, second, _):
        proposals, outcomes = first.node.proposals, []
        proposals._flush_leader_only = lambda: None  # as if no turn ran in between
        first.node.propose_as_leader(put(), outcomes.append)
        await elect(second, first)
        await elect(first, second)
        del proposals._flush_leader_only
        await until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], NotLeader)


async def test_expiry_of_v2_keys_is_not_forwarded_to_the_next_leader(tmp_path):
    async with cluster(tmp_path) as (network, first, second, _):
        now = first.clock.time_ns()
        with_ttl = Set(now, b"/1/k", b"v", expires=now + 10**12)
        await await_callback(partial(first.node.propose, with_ttl))
        proposals = first.node.proposals
        proposals.flush = lambda: None  # as during a transfer of leadership
        await until(lambda: bool(proposals.pending))
        await elect(second, first)
        del proposals.flush
        await until(lambda: not proposals.pending)
        assert not [m for source, _, m in network.sent if source == 1 and type(m) is Propose]


async def test_a_pause_without_an_election_does_not_count_against_leases(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        leader.clock.ahead += 1000
        await checks(5)
        (remaining,) = await leader.answer(LeaseQuery(7, renew=False))
        assert 500 < remaining < 600


async def hold_rounds(leader):
    """From now on, collect the leader's quorum rounds for the test to confirm; wait for one."""
    rounds = []
    leader.node.confirm_quorum = rounds.append
    await until(lambda: bool(rounds))
    return rounds


async def test_leases_age_at_full_speed_while_slow_rounds_keep_completing(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        rounds = await hold_rounds(leader)
        await until(lambda: len(rounds) >= 10)
        del leader.node.confirm_quorum
        for confirmed in rounds[:10]:
            leader.clock.ahead += 0.4
            confirmed(None)
        (remaining,) = await leader.answer(LeaseQuery(7, renew=False))
        assert remaining <= 596


async def test_a_keepalive_in_time_saves_a_lease_that_expires_during_its_round(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        rounds = await hold_rounds(leader)
        answers = leader.answer(RENEW)
        del leader.node.confirm_quorum
        leader.lessor._current_term().clock._time += 601 * 10**9
        rounds[0](None)  # the periodic check's, which began before the keepalive arrived
        assert not leader.node.proposals.pending
        for confirmed in rounds[1:]:
            confirmed(None)
        assert await answers == [600]


async def test_keepalives_are_answered_during_a_long_apply(tmp_path):
    async with cluster(tmp_path) as (_, leader, follower, _):
        await leader.grant(7, 60)
        await begin_long_apply(leader, follower)
        for member in (leader, follower):
            assert (await member.keep_alive(7)).TTL == 60
            assert (await member.keep_alive(8)).TTL == 0


async def test_a_long_apply_does_not_count_against_leases(tmp_path, monkeypatch):
    monkeypatch.setattr(lessor, "MAX_CLOCK_STEP_SECONDS", 20)
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        await begin_long_apply(leader)
        for _ in range(20):
            leader.clock.ahead += 10
            await checks(2)
        (remaining,) = await leader.answer(LeaseQuery(7, renew=False))
        assert remaining > 550


async def test_unapplied_grants_and_revocations_hold_back_only_their_own_leases(tmp_path):
    async with cluster(tmp_path) as (_, leader, follower, _):
        await leader.grant(7, 60)
        await leader.grant(9, 90)
        await begin_long_apply(leader)
        await follower.propose(pb.LeaseRevokeRequest(ID=7))
        await follower.propose(pb.LeaseGrantRequest(ID=8, TTL=80))
        asked = [LeaseQuery(lease, renew) for lease in (7, 8) for renew in (True, False)]
        assert await leader.answer(*asked) == [UNDECIDED] * 4
        assert await leader.relay.answer_member([RENEW]) is None  # as a member of 0.5 asks
        revoked, granted = follower.keep_alive(7), follower.keep_alive(8)
        assert (await follower.keep_alive(9)).TTL == 90
        leader.slow = False
        assert [(await revoked).TTL, (await granted).TTL] == [0, 80]


async def test_expiry_spares_a_new_lease_with_the_same_id(tmp_path, monkeypatch):
    async with cluster(tmp_path) as (_, leader, follower, _):
        monkeypatch.setattr(leader.lessor._current_term().clock, "_max_step", 0)
        await leader.grant(7, 1)
        await begin_long_apply(leader)
        await follower.propose(pb.LeaseRevokeRequest(ID=7))
        await follower.propose(pb.LeaseGrantRequest(ID=7, TTL=600))
        # As if the decision had been made just before those entries arrived.
        term = leader.lessor._current_term()
        leader.lessor._expire(term, leader.host.store.leases.find(7), 2 * 10**9)
        await checks(10)
        leader.slow = False
        await leader.propose(pb.PutRequest(key=b"later"))
        assert leader.has(7)


async def test_a_renewal_overtakes_a_revocation_that_is_not_appended_yet(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        proposals = leader.node.proposals
        proposals._flush_leader_only = lambda: None
        await leader.grant(7, 1)
        await until(lambda: bool(proposals.pending))
        assert await leader.answer(RENEW) == [1]
        del proposals._flush_leader_only
        leader.node.schedule()
        await until(lambda: not proposals.pending)
        assert leader.has(7)
        await until(lambda: not leader.has(7))


async def enable_auth(leader):
    """Enable auth, with a user "guest" who has no permissions."""
    for request in (
        users.AuthUserAddRequest(name="root"),
        users.AuthRoleAddRequest(name="root"),
        users.AuthUserGrantRoleRequest(user="root", role="root"),
        users.AuthUserAddRequest(name="guest"),
        users.AuthEnableRequest(),
    ):
        assert not isinstance(await leader.propose(request), StatusError)


@pytest.mark.parametrize(
    ("name", "asked"),
    [
        ("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True)),
        ("LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=7)),
        ("LeaseRevoke", pb.LeaseRevokeRequest(ID=7)),
    ],
)
async def test_a_lagging_follower_gives_no_access_to_the_keys_of_a_lease(tmp_path, name, asked):
    async with cluster(tmp_path) as (_, leader, follower, _):
        await enable_auth(leader)
        await leader.grant(7, 60)
        follower.slow = True
        await leader.propose(LONG_DELETE)
        await leader.propose(pb.PutRequest(key=b"secret", lease=7))
        await until(lambda: follower.applying)
        response = follower.call(name, asked, b"guest")
        await checks(5)
        follower.slow = False
        with pytest.raises(StatusError) as refused:
            await response
        assert refused.value.status == errors.DENIED
        assert await follower.call(name, asked, b"root")


async def test_a_lagging_follower_does_not_deny_a_lease_that_lives(tmp_path):
    async with cluster(tmp_path) as (_, leader, follower, _):
        follower.slow = True
        await leader.propose(LONG_DELETE)
        await leader.grant(7, 600)
        response = follower.call("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7))
        await checks(5)
        follower.slow = False
        assert (await response).grantedTTL == 600
