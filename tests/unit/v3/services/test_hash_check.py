"""The leader finds members whose v3 data differ, and accuses no others."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from tests.unit.replica.support import (
    AdjustableClock,
    Network,
    new_storage,
    start_with_first_as_leader,
    until,
)
from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.replicas import command_of, put, stored_replica, write
from vard_http.httpapi.scans import read_when_storage_idle
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.etcd_rows import hash_kv
from vard_http.v3.pb import messages as pb
from vard_http.v3.services import peer_hashes
from vard_http.v3.services.hash_check import (
    UNKNOWN_MEMBER,
    HashCheck,
    Triggers,
    find_corrupt_members,
)
from vard_http.v3.services.peer_hashes import HashQuery, HashReply, PeerHashes, Unsupported


@pytest.mark.parametrize(
    ("found", "voters", "blamed"),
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
def test_the_verdict(found: str, voters: int, blamed: list[int] | None) -> None:
    fingerprints = {member: one for member, one in enumerate(found, 1) if one != "-"}
    assert find_corrupt_members(fingerprints, range(1, voters + 1)) == blamed


class Trio:
    """Three members, of which the first leads; `before` runs ahead of each question."""

    def __init__(self, directory: Path) -> None:
        self.network, self.clock = Network(), AdjustableClock()
        storages = [new_storage(directory / f"{me}", me, 3) for me in (1, 2, 3)]
        self.nodes = [stored_replica(storage, self.network) for storage in storages]
        self.leader = self.nodes[0]
        self.hashes = {node.me: PeerHashes(node, ssl.create_default_context) for node in self.nodes}
        self.before: Callable[[HashQuery], Awaitable[None]] | None = None
        self.checker = HashCheck(self.leader, self.ask, Triggers())

    async def ask(self, question: HashQuery) -> HashReply:
        if self.before is not None:
            await self.before(question)
        return await self.hashes[question.member].reply(question)

    async def in_step(self) -> None:
        await until(lambda: len({node.applied for node in self.nodes}) == 1)

    @property
    def alarmed(self) -> set[int]:
        return self.leader.v3.store.alarms.members(pb.AlarmType.CORRUPT)

    async def compact(self) -> None:
        revision = self.leader.v3.store.revisions.revision
        await write(self.leader, pb.CompactionRequest(revision=revision))

    async def resurrect(self, member: int, key: bytes) -> None:
        """Delete `key` and compact, but leave the key on one member, as version 0.5 could."""
        await put(self.leader, key)
        await self.in_step()
        revisions = self.nodes[member - 1].v3.store.revisions
        delete = revisions.delete
        revisions.delete = lambda _: revisions.put(b"filler", b"", 0)
        await write(self.leader, pb.DeleteRangeRequest(key=key))
        await self.in_step()
        revisions.delete = delete
        await put(self.leader, b"filler")
        await write(self.leader, pb.DeleteRangeRequest(key=b"filler"))
        await self.compact()
        await self.in_step()


@pytest.fixture
async def trio(tmp_path: Path) -> AsyncIterator[Trio]:
    trio = Trio(tmp_path)
    await start_with_first_as_leader(trio.nodes)
    await asyncio.gather(*(put(trio.leader, b"k%d" % (number % 7)) for number in range(20)))
    yield trio
    await asyncio.gather(*(node.stop() for node in trio.nodes))


@pytest.mark.parametrize("member", [1, 3])
async def test_a_key_that_came_back_raises_the_alarm_for_its_member(
    trio: Trio, member: int
) -> None:
    await trio.resurrect(member, b"deleted")
    assert len({node.v3.store.revisions.revision for node in trio.nodes}) == 1
    assert (await trio.checker.check()).equal == 2
    assert trio.alarmed == {member}
    with pytest.raises(StatusError, match="corrupt cluster"):
        await put(trio.leader, b"k")


async def test_it_is_seen_although_it_is_deleted_during_the_check(trio: Trio) -> None:
    await trio.resurrect(3, b"deleted")

    async def delete(question: HashQuery) -> None:
        if question.revision:
            await write(trio.leader, pb.DeleteRangeRequest(key=b"deleted"))
            await put(trio.leader, b"later")

    trio.before = delete
    await trio.checker.check()
    assert trio.alarmed == {3}


async def test_a_compacted_value_counts_although_it_was_replaced_since(trio: Trio) -> None:
    """It can still be read at the compacted revision, but etcd's HashKV leaves it out."""
    await trio.in_step()
    revisions = trio.nodes[2].v3.store.revisions
    right = revisions.put
    revisions.put = lambda key, _, *more: right(key, b"wrong", *more)
    await put(trio.leader, b"k0")
    await trio.in_step()
    revisions.put = right
    await trio.compact()
    await put(trio.leader, b"k0")
    await trio.checker.check()
    assert trio.alarmed == {3}


def test_a_store_opens_although_a_key_came_back_whose_lease_is_gone() -> None:
    """Else its member could be neither compared nor backed up."""
    rows = MemoryRows()
    part = V3Applier(rows)
    requests = (
        pb.LeaseGrantRequest(ID=7, TTL=9),
        pb.PutRequest(key=b"event", lease=7),
        pb.LeaseRevokeRequest(ID=7),
    )
    for index, request in enumerate(requests, 1):
        part.apply(index, KIND_V3, command_of(request).body)
    rows.drop({row.number: row for row in rows.read(0) if row.deleted})
    part = V3Applier(rows)
    assert part.store.revisions.get_live(b"event").lease == 7
    assert part.apply(4, KIND_V3, command_of(pb.DeleteRangeRequest(key=b"event")).body).deleted == 1


async def test_a_member_that_lacks_the_last_write_is_found(trio: Trio) -> None:
    await trio.in_step()
    trio.nodes[1].v3.store.applied += 1
    await put(trio.leader, b"skipped")
    await trio.in_step()
    await trio.checker.check()
    assert trio.alarmed == {2}


async def test_without_a_majority_the_alarm_names_no_member(trio: Trio) -> None:
    await trio.resurrect(2, b"one")
    await trio.resurrect(3, b"another")
    await trio.checker.check()
    assert trio.alarmed == {UNKNOWN_MEMBER}


async def test_the_hash_is_hashkv_while_no_compacted_value_is_replaced(trio: Trio) -> None:
    await trio.compact()
    await put(trio.leader, b"new")
    revisions = trio.leader.v3.store.revisions
    steps = hash_kv(revisions, revisions.revision, revisions.compacted)
    expected = await read_when_storage_idle(trio.leader, lambda: [*steps][-1])
    check = await trio.checker.check()
    assert [found for found, _ in check.fingerprints.values()] == [expected] * 3


async def test_writes_compactions_and_sweeps_raise_no_alarm(trio: Trio) -> None:
    async def churn() -> None:
        for number in range(10**6):
            await put(trio.leader, b"k%d" % (number % 5), bytes(300_000))
            await write(trio.leader, pb.DeleteRangeRequest(key=b"k%d" % (number % 3)))
            if number % 4 == 0:
                await trio.compact()
            # The members are at different points of their sweeps.
            node = trio.nodes[number % 2]
            await read_when_storage_idle(node, node.v3.sweep)

    writer = asyncio.create_task(churn())
    complete = 0
    while complete < 5:
        check = await trio.checker.check()
        assert len(set(check.fingerprints.values())) <= 1
        complete += check.equal == 3
    writer.cancel()
    assert trio.alarmed == set()


async def test_a_compaction_between_the_rounds_leaves_the_check_due(trio: Trio) -> None:
    async def compact(question: HashQuery) -> None:
        if question.revision and question.member == 3:
            await put(trio.leader, b"k0")
            await trio.compact()
            await trio.in_step()

    trio.before = compact
    check = await trio.checker.check()
    assert (check.incomplete, check.equal, trio.alarmed) == (True, 2, set())


async def test_a_member_that_lags_is_left_out_and_asked_again(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    await trio.in_step()
    monkeypatch.setattr(trio.nodes[2], "receive", lambda *_: None)
    monkeypatch.setattr(peer_hashes, "CATCH_UP_TIMEOUT_SECONDS", 0.2)
    await put(trio.leader, b"k0")
    await until(lambda: trio.nodes[1].applied == trio.leader.applied)
    check = await trio.checker.check()
    assert (check.incomplete, check.equal, trio.alarmed) == (True, 2, set())
    await until(trio.checker.is_due)


async def test_an_older_version_is_left_out_and_two_that_differ_wait_for_it(trio: Trio) -> None:
    async def old_version(question: HashQuery) -> None:
        if question.member == 3:
            raise Unsupported

    trio.before = old_version
    check = await trio.checker.check()
    assert (check.incomplete, check.equal) == (False, 2)
    await trio.resurrect(2, b"deleted")
    check = await trio.checker.check()
    assert (len(check.fingerprints), check.equal, trio.alarmed) == (2, 0, set())


async def test_a_leader_that_was_replaced_raises_no_alarm(trio: Trio) -> None:
    await trio.resurrect(3, b"deleted")

    async def hand_over(question: HashQuery) -> None:
        if question.revision and question.member == 2:
            await trio.leader.leadership.transfer(2)

    trio.before = hand_over
    check = await trio.checker.check()
    assert len(set(check.fingerprints.values())) == 2
    await put(trio.leader, b"still writable")


async def test_what_makes_a_check_due(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    checker, clock = trio.checker, trio.clock
    monkeypatch.setattr(trio.leader, "clock", clock)
    never = HashCheck(trio.leader, trio.ask, Triggers(after_start=False, after_compaction=False))
    hourly = HashCheck(trio.leader, trio.ask, Triggers(period_seconds=3600))

    async def due_once() -> None:
        clock.ahead += 600
        assert checker.is_due()
        await checker.check()
        clock.ahead += 600
        assert not checker.is_due()
        assert not never.is_due()

    await due_once()
    trio.leader.transport.began += 1  # members have connected again
    await due_once()
    await checker.check()
    await trio.compact()
    await due_once()
    alarm = {"memberID": 2, "alarm": pb.AlarmType.CORRUPT}
    await write(trio.leader, pb.AlarmRequest(action=pb.AlarmAction.ACTIVATE, **alarm))
    await checker.check()
    await write(trio.leader, pb.AlarmRequest(action=pb.AlarmAction.DEACTIVATE, **alarm))
    await due_once()
    await hourly.check()
    clock.ahead += 3000
    assert not hourly.is_due()
    clock.ahead += 600
    assert hourly.is_due()


async def test_after_a_long_check_compactions_wait_nine_times_as_long(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trio.leader, "clock", trio.clock)

    async def slowly(question: HashQuery) -> None:
        trio.clock.ahead += 100 * (question.member == 1 and question.revision > 0)

    trio.before = slowly
    await trio.checker.check()
    await trio.compact()
    trio.clock.ahead += 600
    assert not trio.checker.is_due()
    trio.clock.ahead += 600
    assert trio.checker.is_due()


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
async def test_bad_questions(trio: Trio, body: bytes, status: int) -> None:
    assert (await trio.hashes[1].handle(body)).status == status
