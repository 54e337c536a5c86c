"""Checks that the leader raises CORRUPT for exactly the members whose v3 data differ."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from tests.harness.in_process.replicas import (
    AdjustableClock,
    Network,
    new_storage,
    start_with_first_as_leader,
)
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.waiting import until
from tests.unit._api.v3.replicas import command_of, put, stored_replica, write
from vard_http._api.common.scans import read_when_storage_idle
from vard_http._api.v3.integrity import hash_check, peer_hashes
from vard_http._api.v3.integrity.hash_check import (
    UNKNOWN_MEMBER,
    HashCheck,
    Triggers,
    find_corrupt_members,
)
from vard_http._api.v3.integrity.peer_hashes import HashQuery, HashReply, NoReply, PeerHashes
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.etcd_rows import hash_kv
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3


@pytest.mark.parametrize(
    ("hashes", "voters", "expected"),
    [
        ("aaa", 3, []),
        ("aa-", 3, []),
        ("aab", 3, [3]),
        ("baa", 3, [1]),
        ("abc", 3, [UNKNOWN_MEMBER]),
        ("ab-", 3, None),
        ("ab", 2, [UNKNOWN_MEMBER]),
        ("aabb", 4, [UNKNOWN_MEMBER]),
        ("aaabc", 5, [4, 5]),
        ("aab--", 5, None),
        ("abcd-", 5, [UNKNOWN_MEMBER]),
        pytest.param("aaab", 3, [4], id="a learner differs"),
        pytest.param("ab-b", 3, None, id="a learner has no vote"),
    ],
)
def test_find_corrupt_members(hashes: str, voters: int, expected: list[int] | None) -> None:
    """Each character of `hashes` is one member's hash, and "-" is a member that did not reply."""
    fingerprints = {member: value for member, value in enumerate(hashes, 1) if value != "-"}
    assert find_corrupt_members(fingerprints, range(1, voters + 1)) == expected


class Cluster:
    """Runs three replicas, of which the first leads. `before_query` runs before each hash query."""

    def __init__(self, directory: Path) -> None:
        self.network = Network()
        self.clock = AdjustableClock()
        storages = [new_storage(directory / f"{me}", me, 3) for me in (1, 2, 3)]
        self.replicas = [stored_replica(storage, self.network) for storage in storages]
        self.leader = self.replicas[0]
        self.hashes = {replica.me: PeerHashes(replica) for replica in self.replicas}
        self.before_query: Callable[[HashQuery], Awaitable[None]] | None = None
        self.checker = HashCheck(self.leader, self.query, Triggers())

    async def query(self, query: HashQuery) -> HashReply:
        if self.before_query is not None:
            await self.before_query(query)
        return await self.hashes[query.member].reply(query)

    async def wait_until_applied(self) -> None:
        await until(lambda: len({replica.applied for replica in self.replicas}) == 1)

    async def is_due(self, checker: HashCheck) -> bool:
        """Asks `checker` once the leader is ready. A pause of this process suspends it briefly."""
        await until(lambda: self.leader.is_ready_leader)
        return checker.is_due()

    @property
    def alarmed(self) -> set[int]:
        return self.leader.v3.store.alarms.members(pb.AlarmType.CORRUPT)

    async def compact(self) -> None:
        revision = self.leader.v3.store.revisions.revision
        await write(self.leader, pb.CompactionRequest(revision=revision))

    async def resurrect(self, member: int, key: bytes) -> None:
        """Deletes `key` and compacts, but leaves the key on one member, as a bug in version 0.5
        could.
        """
        await put(self.leader, key)
        await self.wait_until_applied()
        revisions = self.replicas[member - 1].v3.store.revisions
        delete = revisions.delete
        revisions.delete = lambda _: revisions.put(b"filler", b"", 0)
        await write(self.leader, pb.DeleteRangeRequest(key=key))
        await self.wait_until_applied()
        revisions.delete = delete
        await put(self.leader, b"filler")
        await write(self.leader, pb.DeleteRangeRequest(key=b"filler"))
        await self.compact()
        await self.wait_until_applied()


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    cluster = Cluster(tmp_path)
    await start_with_first_as_leader(cluster.replicas)
    await asyncio.gather(*(put(cluster.leader, b"k%d" % (number % 7)) for number in range(20)))
    yield cluster
    await asyncio.gather(*(replica.stop() for replica in cluster.replicas))


@pytest.mark.parametrize("member", [1, 3])
async def test_a_resurrected_key_raises_the_alarm_for_its_member(
    cluster: Cluster, member: int
) -> None:
    await cluster.resurrect(member, b"deleted")
    assert len({replica.v3.store.revisions.revision for replica in cluster.replicas}) == 1
    assert (await cluster.checker.check()).equal == 2
    assert cluster.alarmed == {member}
    with pytest.raises(StatusError, match="corrupt cluster"):
        await put(cluster.leader, b"k")


async def test_a_member_that_does_not_know_of_a_bump_is_not_corrupt(cluster: Cluster) -> None:
    for replica in cluster.replicas[:2]:
        replica.v3.store.revisions.bumped_to = 1
    assert (await cluster.checker.check()).equal == 3
    assert not cluster.alarmed


async def test_a_resurrected_key_is_detected_even_if_deleted_during_the_check(
    cluster: Cluster,
) -> None:
    await cluster.resurrect(3, b"deleted")

    async def delete(query: HashQuery) -> None:
        if query.revision:
            await write(cluster.leader, pb.DeleteRangeRequest(key=b"deleted"))
            await put(cluster.leader, b"later")

    cluster.before_query = delete
    await cluster.checker.check()
    assert cluster.alarmed == {3}


async def test_a_compacted_value_counts_although_it_was_replaced_since(cluster: Cluster) -> None:
    """The value can still be read at the compacted revision, but etcd's HashKV omits it."""
    await cluster.wait_until_applied()
    revisions = cluster.replicas[2].v3.store.revisions
    original_put = revisions.put
    revisions.put = lambda key, _, *more: original_put(key, b"wrong", *more)
    await put(cluster.leader, b"k0")
    await cluster.wait_until_applied()
    revisions.put = original_put
    await cluster.compact()
    await put(cluster.leader, b"k0")
    await cluster.checker.check()
    assert cluster.alarmed == {3}


def test_a_store_opens_with_a_resurrected_key_whose_lease_is_revoked() -> None:
    """Otherwise its member could be neither compared nor backed up."""
    rows = MemoryRows()
    applier = V3Applier(rows)
    requests = (
        pb.LeaseGrantRequest(ID=7, TTL=9),
        pb.PutRequest(key=b"event", lease=7),
        pb.LeaseRevokeRequest(ID=7),
    )
    for index, request in enumerate(requests, 1):
        applier.apply(index, KIND_V3, command_of(request).body)
    rows.drop({row.number: row for row in rows.read(0) if row.deleted})
    applier = V3Applier(rows)
    assert applier.store.revisions.get_live(b"event").lease == 7
    assert (
        applier.apply(4, KIND_V3, command_of(pb.DeleteRangeRequest(key=b"event")).body).deleted == 1
    )


async def test_a_member_that_lacks_the_last_write_is_found(cluster: Cluster) -> None:
    await cluster.wait_until_applied()
    cluster.replicas[1].v3.store.applied += 1
    await put(cluster.leader, b"skipped")
    await cluster.wait_until_applied()
    await cluster.checker.check()
    assert cluster.alarmed == {2}


async def test_without_a_majority_the_alarm_names_no_member(cluster: Cluster) -> None:
    await cluster.resurrect(2, b"one")
    await cluster.resurrect(3, b"another")
    await cluster.checker.check()
    assert cluster.alarmed == {UNKNOWN_MEMBER}


async def test_the_hash_is_hashkv_while_no_compacted_value_is_replaced(cluster: Cluster) -> None:
    await cluster.compact()
    await put(cluster.leader, b"new")
    revisions = cluster.leader.v3.store.revisions
    steps = hash_kv(revisions, revisions.revision, revisions.compacted)
    expected = await read_when_storage_idle(cluster.leader, lambda: [*steps][-1])
    check = await cluster.checker.check()
    assert [value for value, _ in check.fingerprints.values()] == [expected] * 3


async def test_writes_compactions_and_sweeps_raise_no_alarm(cluster: Cluster) -> None:
    async def churn() -> None:
        for number in range(10**6):
            await put(cluster.leader, b"k%d" % (number % 5), bytes(300_000))
            await write(cluster.leader, pb.DeleteRangeRequest(key=b"k%d" % (number % 3)))
            if number % 4 == 0:
                await cluster.compact()
            # The members are at different points of their sweeps.
            replica = cluster.replicas[number % 2]
            await read_when_storage_idle(replica, replica.v3.sweep)

    writer = asyncio.create_task(churn())
    complete = 0
    while complete < 5:
        check = await cluster.checker.check()
        assert len(set(check.fingerprints.values())) <= 1
        complete += check.equal == 3
    writer.cancel()
    assert cluster.alarmed == set()


async def test_a_compaction_between_the_rounds_leaves_the_check_due(cluster: Cluster) -> None:
    async def compact(query: HashQuery) -> None:
        if query.revision and query.member == 3:
            await put(cluster.leader, b"k0")
            await cluster.compact()
            await cluster.wait_until_applied()

    cluster.before_query = compact
    check = await cluster.checker.check()
    assert (check.incomplete, check.equal, cluster.alarmed) == (True, 2, set())


async def test_a_lagging_member_is_skipped_and_the_check_is_retried(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.wait_until_applied()
    monkeypatch.setattr(cluster.replicas[2].raft_loop, "receive", lambda *_: None)
    monkeypatch.setattr(peer_hashes, "CATCH_UP_TIMEOUT_SECONDS", 0.05)
    monkeypatch.setattr(hash_check, "RETRY_SECONDS", (0.01, 600.0))
    await put(cluster.leader, b"k0")
    await until(lambda: cluster.replicas[1].applied == cluster.leader.applied)
    check = await cluster.checker.check()
    assert (check.incomplete, check.equal, cluster.alarmed) == (True, 2, set())
    await until(cluster.checker.is_due)


async def test_a_silent_member_is_skipped_and_a_tie_raises_no_alarm(cluster: Cluster) -> None:
    async def stay_silent(query: HashQuery) -> None:
        if query.member == 3:
            raise NoReply

    cluster.before_query = stay_silent
    check = await cluster.checker.check()
    assert (check.incomplete, check.equal) == (True, 2)
    await cluster.resurrect(2, b"deleted")
    check = await cluster.checker.check()
    assert (len(check.fingerprints), check.equal, cluster.alarmed) == (2, 0, set())


async def test_a_leader_that_was_replaced_raises_no_alarm(cluster: Cluster) -> None:
    await cluster.resurrect(3, b"deleted")

    async def transfer_leadership(query: HashQuery) -> None:
        if query.revision and query.member == 2:
            await cluster.leader.leadership.transfer(2)

    cluster.before_query = transfer_leadership
    check = await cluster.checker.check()
    assert len(set(check.fingerprints.values())) == 2
    await put(cluster.leader, b"still writable")


async def test_each_trigger_makes_one_check_due(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    checker = cluster.checker
    clock = cluster.clock
    monkeypatch.setattr(cluster.leader, "clock", clock)
    never = HashCheck(
        cluster.leader, cluster.query, Triggers(after_start=False, after_compaction=False)
    )
    hourly = HashCheck(cluster.leader, cluster.query, Triggers(period_seconds=3600))

    async def due_once() -> None:
        clock.ahead += 600
        assert await cluster.is_due(checker)
        await checker.check()
        clock.ahead += 600
        assert not await cluster.is_due(checker)
        assert not await cluster.is_due(never)

    await due_once()
    cluster.leader.transport.connected_at += 1  # The members have reconnected.
    await due_once()
    await checker.check()
    await cluster.compact()
    await due_once()
    alarm = {"memberID": 2, "alarm": pb.AlarmType.CORRUPT}
    await write(cluster.leader, pb.AlarmRequest(action=pb.AlarmAction.ACTIVATE, **alarm))
    await checker.check()
    await write(cluster.leader, pb.AlarmRequest(action=pb.AlarmAction.DEACTIVATE, **alarm))
    await due_once()
    await hourly.check()
    clock.ahead += 3000
    assert not await cluster.is_due(hourly)
    clock.ahead += 600
    assert await cluster.is_due(hourly)


async def test_after_a_long_check_compactions_wait_nine_times_as_long(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster.leader, "clock", cluster.clock)

    async def slowly(query: HashQuery) -> None:
        if query.member == 1 and query.revision:
            cluster.clock.ahead += 100

    cluster.before_query = slowly
    await cluster.checker.check()
    await cluster.compact()
    cluster.clock.ahead += 600
    assert not await cluster.is_due(cluster.checker)
    cluster.clock.ahead += 600
    assert await cluster.is_due(cluster.checker)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"[", 400),
        (b'{"cluster":193,"member":1}', 400),
        (b'{"cluster":5,"member":1,"applied":0}', 409),
        (b'{"cluster":193,"member":2,"applied":0}', 409),
        (b'{"cluster":193,"member":1,"applied":0,"revision":-3,"compacted":99}', 200),
    ],
)
async def test_status_of_invalid_queries(cluster: Cluster, body: bytes, status: int) -> None:
    assert (await cluster.hashes[1].handle(body)).status == status
