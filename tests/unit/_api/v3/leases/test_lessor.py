"""Tests that run leases on real replicas in one event loop.

They cover lost leadership, stalls, long applies and permissions.
"""

import asyncio
from functools import partial

import pytest

from tests.harness.in_process.replicas import (
    put,
)
from tests.harness.waiting import until
from tests.unit._api.v3.leases.clusters import (
    LONG_DELETE,
    RENEW,
    cluster,
    elect,
)
from vard_http._api.v3.leases import lessor
from vard_http._api.v3.leases.lessor import UNDECIDED, LeaseQuery
from vard_http._protobuf import administration as users
from vard_http._protobuf import messages as pb
from vard_http._replica import NotLeader, ReplicaError, await_callback
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.v2 import Set
from vard_http.raft import Propose


async def allow_lease_checks(count):
    """Leaves time for about `count` periodic checks, in which a faulty lessor would misbehave."""
    for _ in range(count):
        await asyncio.sleep(lessor.LEASE_CHECK_INTERVAL_SECONDS)


def forwarded_proposals(network, source):
    """Returns the proposals that member `source` has forwarded to a leader."""
    sent = (message for sender, _, message in network.sent if sender == source)
    return [message for message in sent if type(message) is Propose]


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
        assert leader.host.store.counters.expired == 1


async def test_a_deposed_leader_neither_confirms_nor_revokes(tmp_path):
    async with cluster(tmp_path) as (network, old, new, _):
        await old.grant(7, 20)
        await elect(new, old, network)
        results = old.resolve(RENEW, LeaseQuery(7, renew=False), LeaseQuery(8, renew=True))
        old.clock.ahead += 25
        await allow_lease_checks(5)
        assert old.replica.is_leader
        assert not results.done()
        network.cut = set()
        assert await results is None
        assert (await old.keep_alive(7)).TTL == 20
        assert not forwarded_proposals(network, source=1)


async def test_a_leader_renews_nothing_if_its_quorum_round_times_out(tmp_path):
    async with cluster(tmp_path) as (_, first, _, _):
        await first.grant(7, 20)
        first.replica.requests.confirm_quorum = lambda done: done(
            ReplicaError(b"request timed out")
        )
        assert await first.resolve(RENEW) is None


async def test_a_leaders_proposal_does_not_survive_into_its_next_term(tmp_path):
    async with cluster(tmp_path) as (_, first, second, _):
        proposals = first.replica.proposals
        outcomes = []
        proposals._flush_leader_only = lambda: None  # No Ready cycle runs in between.
        first.replica.proposals.propose_as_leader(put(), outcomes.append)
        await elect(second, first)
        await elect(first, second)
        del proposals._flush_leader_only
        await until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], NotLeader)


async def test_expiry_of_v2_keys_is_not_forwarded_to_the_next_leader(tmp_path):
    async with cluster(tmp_path) as (network, first, second, _):
        now = first.clock.time_ns()
        with_ttl = Set(now, b"/1/k", b"v", expires=now + 10**12)
        await await_callback(partial(first.replica.proposals.propose, with_ttl))
        proposals = first.replica.proposals
        proposals.flush = lambda _: None  # This happens during a leadership transfer.
        await until(lambda: bool(proposals.pending))
        await elect(second, first)
        del proposals.flush
        await until(lambda: not proposals.pending)
        assert not forwarded_proposals(network, source=1)


async def test_a_pause_without_an_election_does_not_count_against_leases(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        leader.clock.ahead += 1000
        await allow_lease_checks(5)
        (remaining,) = await leader.resolve(LeaseQuery(7, renew=False))
        assert 500 < remaining < 600


async def hold_rounds(leader):
    """Collects the leader's quorum rounds for the test to confirm, and waits for the first."""
    rounds = []
    leader.replica.requests.confirm_quorum = rounds.append
    await until(lambda: bool(rounds))
    return rounds


async def test_leases_age_at_full_speed_while_slow_rounds_keep_completing(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        rounds = await hold_rounds(leader)
        await until(lambda: len(rounds) >= 10)
        leader.replica.requests.confirm_quorum = leader.confirm_quorum
        for confirmed in rounds[:10]:
            leader.clock.ahead += 0.4
            confirmed(None)
        (remaining,) = await leader.resolve(LeaseQuery(7, renew=False))
        assert remaining <= 596


async def test_a_keepalive_in_time_saves_a_lease_that_expires_during_its_round(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        rounds = await hold_rounds(leader)
        results = leader.resolve(RENEW)
        leader.replica.requests.confirm_quorum = leader.confirm_quorum
        leader.age_leases(601)
        rounds[0](None)  # This is the periodic check's round, which began before the keepalive.
        assert not leader.replica.proposals.pending
        for confirmed in rounds[1:]:
            confirmed(None)
        assert await results == [600]


async def test_keepalives_are_served_during_a_long_apply(tmp_path):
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
            await allow_lease_checks(2)
        (remaining,) = await leader.resolve(LeaseQuery(7, renew=False))
        assert remaining > 550


async def test_unapplied_grants_and_revocations_hold_back_only_their_own_leases(tmp_path):
    async with cluster(tmp_path) as (_, leader, follower, _):
        await leader.grant(7, 60)
        await leader.grant(9, 90)
        await begin_long_apply(leader)
        await follower.propose(pb.LeaseRevokeRequest(ID=7))
        await follower.propose(pb.LeaseGrantRequest(ID=8, TTL=80))
        queries = [LeaseQuery(lease, renew) for lease in (7, 8) for renew in (True, False)]
        assert await leader.resolve(*queries) == [UNDECIDED] * 4
        revoked = follower.keep_alive(7)
        granted = follower.keep_alive(8)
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
        await allow_lease_checks(10)
        leader.slow = False
        await leader.propose(pb.PutRequest(key=b"later"))
        assert leader.has(7)


async def test_a_renewal_overtakes_a_revocation_that_is_not_appended_yet(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        proposals = leader.replica.proposals
        proposals._flush_leader_only = lambda: None
        await leader.grant(7, 600)
        leader.age_leases(601)
        await until(lambda: bool(proposals.pending))
        assert await leader.resolve(RENEW) == [600]
        del proposals._flush_leader_only
        leader.replica.scheduler.schedule()
        await until(lambda: not proposals.pending)
        assert leader.has(7)
        leader.age_leases(601)
        await until(lambda: not leader.has(7))


async def enable_auth(leader):
    """Enables auth, with a user "guest" who has no permissions."""
    for request in (
        users.AuthUserAddRequest(name="root"),
        users.AuthRoleAddRequest(name="root"),
        users.AuthUserGrantRoleRequest(user="root", role="root"),
        users.AuthUserAddRequest(name="guest"),
        users.AuthEnableRequest(),
    ):
        assert not isinstance(await leader.propose(request), StatusError)


@pytest.mark.parametrize(
    ("name", "lease_request"),
    [
        ("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True)),
        ("LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=7)),
        ("LeaseRevoke", pb.LeaseRevokeRequest(ID=7)),
    ],
)
async def test_a_lagging_follower_gives_no_access_to_the_keys_of_a_lease(
    tmp_path, name, lease_request
):
    async with cluster(tmp_path) as (_, leader, follower, _):
        await enable_auth(leader)
        await leader.grant(7, 60)
        follower.slow = True
        await leader.propose(LONG_DELETE)
        await leader.propose(pb.PutRequest(key=b"secret", lease=7))
        await until(lambda: follower.applying)
        response = follower.call(name, lease_request, b"guest")
        await allow_lease_checks(5)
        follower.slow = False
        with pytest.raises(StatusError) as raised:
            await response
        assert raised.value.status == errors.DENIED
        assert await follower.call(name, lease_request, b"root")


async def test_a_lagging_follower_does_not_report_a_live_lease_as_missing(tmp_path):
    async with cluster(tmp_path) as (_, leader, follower, _):
        follower.slow = True
        await leader.propose(LONG_DELETE)
        await leader.grant(7, 600)
        response = follower.call("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7))
        await allow_lease_checks(5)
        follower.slow = False
        assert (await response).grantedTTL == 600


@pytest.mark.parametrize("is_applied", [True, False])
async def test_no_lease_expires_under_a_corrupt_alarm(tmp_path, is_applied):
    async with cluster(tmp_path) as (_, leader, _, _):
        await leader.grant(7, 100)
        raised = leader.propose(pb.AlarmRequest(pb.AlarmAction.ACTIVATE, 1, pb.AlarmType.CORRUPT))
        if is_applied:
            await raised
        leader.age_leases(200)
        # A check ends before the next Ready cycle.
        leader.lessor._decide(leader.lessor._current_term(), 200 * 10**9, 1, is_leader=True)
        await raised
        await allow_lease_checks(5)
        assert leader.has(7)
        assert leader.host.store.revisions.compacted < 1
        leader.propose(pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, 1, pb.AlarmType.CORRUPT))
        await until(lambda: not leader.has(7))
