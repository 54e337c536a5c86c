"""Tests of lease checkpoints on real replicas, whose lease clocks they advance."""

import asyncio
from functools import partial

import pytest

from tests.harness.in_process.replicas import make_replica, propose, wait_until_ready
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.waiting import until
from tests.unit._api.v3.leases.clusters import NO_ELECTIONS, RENEW, cluster, elect
from vard_http._api.v3.leases import lease_checkpoints, lessor
from vard_http._api.v3.leases.lessor import UNDECIDED, LeaseQuery, Lessor
from vard_http._protobuf import messages as pb
from vard_http._replica import await_callback
from vard_http._statemachine.mvcc.lease.checkpoints import (
    KIND_CHECKPOINTS,
    Checkpoint,
    encode_checkpoints,
)
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._storage import open_storage
from vard_http.raft.messages import HardState, ReadIndex

TTL = 10_000
"""This is so long that the real time which a test takes does not matter."""


@pytest.fixture(autouse=True)
def _frequent_checks(monkeypatch):
    monkeypatch.setattr(lessor, "LEASE_CHECK_INTERVAL_SECONDS", 0.01)


def checkpoint_of(member, lease=7):
    return member.host.store.leases.find(lease).checkpoint


def write_checkpoints(leader):
    """Does what the periodic check does on a member that has checkpoints turned on."""
    term = leader.lessor._current_term()
    term.checkpointer.write_due(term.clock.read(leader.lessor._monotonic_ns()))


async def remaining(member):
    """Returns the remaining seconds of lease 7, without the election timeout that it gained."""
    response = await member.call("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7))
    return response.TTL - member.replica.settings.election_timeout


async def age_and_checkpoint(leader, seconds):
    leader.age_leases(seconds)
    write_checkpoints(leader)
    await until(lambda: checkpoint_of(leader) > 0)


async def test_the_next_leader_continues_from_the_checkpoint(tmp_path):
    async with cluster(tmp_path) as (_, old, new, _):
        await old.grant(7, TTL)
        await age_and_checkpoint(old, 6000)
        await elect(new, old)
        assert 3900 < await remaining(new) <= 4000


async def test_a_keepalive_is_acknowledged_only_after_the_checkpoint_is_cleared(tmp_path):
    async with cluster(tmp_path) as (_, old, new, _):
        await old.grant(7, TTL)
        await age_and_checkpoint(old, 6000)
        assert (await new.keep_alive(7)).TTL == TTL
        assert checkpoint_of(old) == 0
        await elect(new, old)
        assert await remaining(new) > TTL - 100


async def test_a_checkpoint_that_is_not_applied_yet_delays_a_keepalive(tmp_path):
    async with cluster(tmp_path) as (_, leader, _, _):
        await leader.grant(7, TTL)
        leader.age_leases(6000)
        write_checkpoints(leader)
        assert checkpoint_of(leader) == 0
        assert leader.lessor._resolve_all(leader.lessor._current_term(), [RENEW]) == [UNDECIDED]
        assert (await leader.keep_alive(7)).TTL == TTL
        assert checkpoint_of(leader) == 0


async def test_a_leader_clears_the_checkpoints_of_its_predecessor(tmp_path):
    async with cluster(tmp_path) as (_, old, new, _):
        await old.grant(7, TTL)
        await age_and_checkpoint(old, 6000)
        await elect(new, old)
        assert (await new.keep_alive(7)).TTL == TTL
        assert checkpoint_of(new) == 0


async def test_a_restarted_leader_ignores_a_checkpoint_that_its_log_has_cleared(tmp_path):
    async with cluster(tmp_path, 1) as (_, old):
        await old.grant(7, TTL)
        await age_and_checkpoint(old, 6000)
        # A restart applies the log up to the stored commit index, and the rest after the election.
        raft = old.replica.raft
        hard_state = HardState(raft.term, old.replica.me, raft.commit_index)
        await old.replica.disk.run_job(lambda: old.replica.storage.append([], hard_state))
        assert (await old.keep_alive(7)).TTL == TTL

    storage = open_storage(tmp_path / "1", old.replica.storage.identity)
    replica = make_replica(storage, settings=NO_ELECTIONS)
    restarted = Lessor(replica, None)
    append = storage.append
    loop = asyncio.get_running_loop()

    def during_write():
        # A peer's message and a proposal make the first commit of the term wait for another write.
        replica.raft_loop.receive(2, ReadIndex(1))
        propose(replica)
        restarted.prepare_grant()

    def append_under_load(entries, hard_state):
        loop.call_soon_threadsafe(during_write)
        append(entries, hard_state)

    storage.append = append_under_load
    replica.start()
    try:
        await wait_until_ready(replica)
        del storage.append
        query = LeaseQuery(7, renew=False)
        (seconds,) = await await_callback(partial(restarted.resolve, [query]))
        assert seconds - replica.settings.election_timeout > TTL - 100
    finally:
        restarted.close()
        await replica.stop()


async def test_a_lease_that_is_renewed_in_time_costs_no_entries(tmp_path):
    async with cluster(tmp_path, 1) as (_, leader):
        await leader.grant(7, 600)
        applied = leader.replica.applied
        for _ in range(3):
            await leader.keep_alive(7)
            leader.age_leases(200)
            write_checkpoints(leader)
        assert leader.replica.applied == applied
        await age_and_checkpoint(leader, 150)


async def test_a_checkpoint_does_not_reach_a_new_lease_with_the_same_id(tmp_path):
    async with cluster(tmp_path) as (_, leader, _, _):
        await leader.grant(7, TTL)
        leader.age_leases(6000)
        # In the next cycle, the entries of clients precede those of the leader.
        leader.propose(pb.LeaseRevokeRequest(ID=7))
        granted = leader.propose(pb.LeaseGrantRequest(ID=7, TTL=TTL))
        write_checkpoints(leader)
        await granted
        await leader.propose(pb.PutRequest(key=b"later"))
        assert checkpoint_of(leader) == 0


async def test_many_leases_are_visited_in_rotation(tmp_path, monkeypatch):
    monkeypatch.setattr(lease_checkpoints, "MAX_LEASES_PER_ENTRY", 2)
    async with cluster(tmp_path, 1) as (_, leader):
        for lease in (1, 2, 3):
            await leader.grant(lease, TTL)
        for expected in (2, 3):
            leader.age_leases(100)
            write_checkpoints(leader)
            await leader.propose(pb.PutRequest(key=b"later"))
            await leader.propose(pb.PutRequest(key=b"later"))
            assert sum(bool(lease.checkpoint) for lease in leader.host.store.leases) == expected


def test_a_checkpoint_is_stored_and_snapshotted_until_its_lease_ends():
    rows = MemoryRows()
    applier = V3Applier(rows)
    applier.apply(1, KIND_V3, encode_command(pb.LeaseGrantRequest(ID=7, TTL=60), 0, ""))
    applier.apply(2, KIND_CHECKPOINTS, encode_checkpoints([Checkpoint(7, 20), Checkpoint(8, 5)]))
    restored = V3Applier(MemoryRows())
    restored.restore(applier.freeze())
    for store in (MvccStore(rows), restored.store):
        assert [(lease.id, lease.ttl, lease.checkpoint) for lease in store.leases] == [(7, 60, 20)]
    applier.apply(3, KIND_V3, encode_command(pb.LeaseRevokeRequest(ID=7), 0, ""))
    applier.apply(4, KIND_V3, encode_command(pb.LeaseGrantRequest(ID=7, TTL=60), 0, ""))
    assert MvccStore(rows).leases.find(7).checkpoint == 0


@pytest.mark.parametrize("body", [b"short", encode_checkpoints([Checkpoint(7, -1)])])
def test_an_invalid_checkpoint_is_kept_out_of_the_log(body):
    with pytest.raises(ValueError, match="a lease checkpoint is"):
        V3Applier(MemoryRows()).check(KIND_CHECKPOINTS, body)
