"""Tests of durability, leadership transfer and snapshots, mostly with three replicas."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.harness.in_process.replicas import (
    SLOW_ELECTIONS,
    AdjustableClock,
    Network,
    make_replica,
    new_storage,
    propose,
    put,
    start_with_first_as_leader,
    wait_until_ready,
)
from tests.harness.tiers import first_in_smoke
from tests.harness.waiting import until
from vard_http._replica import ServerReplica
from vard_http._replica.disk import snapshotter
from vard_http._statemachine import REQUEST_NUMBER_BYTES
from vard_http._statemachine.v2 import Delete, Event, encode, event_history
from vard_http._statemachine.v2_history import AuthoredCommand
from vard_http._storage import SnapshotWriter, Storage, database, open_storage
from vard_http.raft import (
    NORMAL,
    AnyMessage,
    AppendEntriesReply,
    Entry,
    HardState,
    InstallSnapshot,
    Proposal,
    Propose,
    SnapshotMeta,
)
from vard_http.raft.messages import RequestVoteReply


def leader_of(replicas: list[ServerReplica]) -> ServerReplica:
    return next(replica for replica in replicas if replica.is_leader)


def have_converged(replicas: list[ServerReplica]) -> bool:
    """Hashing megabytes at each poll would starve the replicas, which share the event loop."""
    if len({replica.applied for replica in replicas}) > 1:
        return False
    return len({replica.machine.digest() for replica in replicas}) == 1


class DurabilityChecker(Network):
    """This network checks that each vote and acknowledgement is durable before it is sent."""

    def __init__(self) -> None:
        super().__init__()
        self.last: dict[int, int] = {}
        self.term: dict[int, int] = {}
        self.acks = 0
        self.premature: list[AnyMessage] = []

    def watch(self, storage: Storage, patch: pytest.MonkeyPatch) -> None:
        me = storage.identity.node_id
        append = storage.append

        def recording(entries: Sequence[Entry], hard_state: HardState | None) -> None:
            append(entries, hard_state)
            if entries:
                self.last[me] = entries[-1].index
            if hard_state is not None:
                self.term[me] = hard_state.term

        recovered = storage.recover()
        self.last[me], self.term[me] = len(recovered.entries), recovered.hard_state.term
        patch.setattr(storage, "append", recording)

    def deliver(self, source: int, target: int, message: AnyMessage) -> None:
        if isinstance(message, AppendEntriesReply) and message.success:
            self._check_ack(message, message.index <= self.last[source])
        if isinstance(message, RequestVoteReply) and message.vote_granted and not message.pre_vote:
            self._check_ack(message, message.term <= self.term[source])
        super().deliver(source, target, message)

    def _check_ack(self, message: AnyMessage, is_durable: bool) -> None:
        self.acks += 1
        if not is_durable:
            self.premature.append(message)


async def test_votes_and_acknowledgements_are_durable_before_they_are_sent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checker = DurabilityChecker()
    replicas = []
    for me in (1, 2, 3):
        storage = new_storage(tmp_path / f"{me}", me, 3)
        checker.watch(storage, monkeypatch)
        replicas.append(make_replica(storage, checker, settings=SLOW_ELECTIONS))
    await start_with_first_as_leader(replicas)
    for _ in range(10):
        await asyncio.gather(*(propose(replica) for replica in replicas for _ in range(5)))
    assert checker.acks > 20
    assert checker.premature == []
    for replica in replicas:
        await replica.stop()


async def test_all_members_accept_writes_and_converge(trio: list[ServerReplica]) -> None:
    assert all(replica.store.index == 7 for replica in trio)
    outcomes = await asyncio.gather(
        *(propose(replica, put(key=b"/1/%d" % replica.me)) for replica in trio for _ in range(10))
    )
    assert all(isinstance(outcome, Event) for outcome in outcomes)
    await until(lambda: have_converged(trio))
    assert trio[0].store.index == 37


async def test_invalid_proposals_from_a_peer_are_dropped(
    trio: list[ServerReplica],
) -> None:
    leader = leader_of(trio)
    junk = [Proposal(kind, b"x" * size) for kind in range(-1, 4) for size in (0, 8, 20)]
    rootless = AuthoredCommand("me", Delete(1, b"1", recursive=True))
    junk.append(Proposal(NORMAL, bytes(8) + leader.machine.encode(rootless)))
    valid = Proposal(NORMAL, bytes(8) + encode(put(b"sound")))
    index = leader.store.index
    leader.raft_loop.receive(
        next(replica.me for replica in trio if replica is not leader), Propose((*junk, valid))
    )
    await until(lambda: all(replica.store.index == index + 1 for replica in trio))
    assert isinstance(await propose(leader), Event)
    await until(lambda: have_converged(trio))


async def test_a_command_that_is_slow_on_all_members_causes_no_election(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    network = Network()
    clocks = [AdjustableClock() for _ in range(3)]
    replicas = [
        make_replica(
            new_storage(tmp_path / f"{me}", me, 3), network, settings=SLOW_ELECTIONS, clock=clock
        )
        for me, clock in enumerate(clocks, 1)
    ]
    await start_with_first_as_leader(replicas)
    leaders_before = [(replica.term, replica.leader) for replica in replicas]
    for replica, clock in zip(replicas, clocks, strict=True):
        apply = replica.machine.apply

        def slowly(*entry: Any, apply: Any = apply, clock: AdjustableClock = clock) -> Any:
            clock.ahead += 5
            return apply(*entry)

        monkeypatch.setattr(replica.machine, "apply", slowly)
    for replica in replicas:
        assert isinstance(await propose(replica), Event)
    await until(lambda: have_converged(replicas))
    assert [(replica.term, replica.leader) for replica in replicas] == leaders_before
    followers = [replica for replica in replicas if not replica.is_leader]
    assert all(
        replica.raft_loop.raft_time_ms() - replica.raft.state.leader_contact < 5000
        for replica in followers
    )
    await asyncio.gather(*(replica.stop() for replica in replicas))


async def test_a_leader_transfers_leadership_before_it_stops(trio: list[ServerReplica]) -> None:
    leader = leader_of(trio)
    others = [replica for replica in trio if replica is not leader]
    term = leader.term
    await leader.stop()
    assert not leader.is_leader
    await until(lambda: any(replica.is_leader for replica in others))
    assert all(replica.term > term for replica in others)
    assert isinstance(await propose(others[0]), Event)


async def test_leadership_is_transferred_to_the_chosen_member(trio: list[ServerReplica]) -> None:
    leader = leader_of(trio)
    chosen = next(replica for replica in trio if replica is not leader)
    await leader.leadership.transfer(chosen.me)
    await until(lambda: all(replica.metrics.leaders[-1][2] == chosen.me for replica in trio))
    assert {replica.metrics.leaders[-1][1] for replica in trio} == {chosen.term}


async def test_transfer_fails_on_a_follower_or_for_an_unknown_member(
    trio: list[ServerReplica],
) -> None:
    leader = leader_of(trio)
    follower = next(replica for replica in trio if replica is not leader)
    assert not await follower.leadership.transfer()
    assert not await leader.leadership.transfer(99)
    assert leader.is_leader


async def test_two_members_continue_without_the_third_which_catches_up_later(
    trio: list[ServerReplica],
) -> None:
    isolated = leader_of(trio)
    network: Network = isolated.transport.network  # type: ignore[attr-defined]
    network.cut.add(isolated.me)
    others = [replica for replica in trio if replica is not isolated]
    await until(lambda: any(replica.is_leader for replica in others))
    for _ in range(10):
        await propose(others[0])
    assert isolated.store.index == 7
    network.cut.clear()
    await until(lambda: have_converged(trio))
    assert isolated.store.index == 17


def with_short_logs(tmp_path: Path, network: Network) -> list[ServerReplica]:
    """Returns three replicas that take a snapshot every 20 entries."""
    return [
        make_replica(
            new_storage(tmp_path / f"{me}", me, 3),
            network,
            settings=SLOW_ELECTIONS,
            snapshot_count=20,
            catch_up_entries=5,
        )
        for me in (1, 2, 3)
    ]


async def start_with_short_logs(tmp_path: Path, network: Network) -> list[ServerReplica]:
    replicas = with_short_logs(tmp_path, network)
    await start_with_first_as_leader(replicas)
    return replicas


async def test_a_follower_behind_the_compacted_log_gets_a_snapshot(tmp_path: Path) -> None:
    network = Network()
    replicas = await start_with_short_logs(tmp_path, network)
    isolated = next(replica for replica in replicas if not replica.is_leader)
    others = [replica for replica in replicas if replica is not isolated]
    network.cut.add(isolated.me)
    for number in range(60):
        await propose(others[0], put(b"%d" % number))
    await until(lambda: all(replica.raft.state.snapshot.index > 40 for replica in others))
    network.cut.clear()
    await until(lambda: have_converged(replicas))
    assert any(isinstance(m, InstallSnapshot) for _, to, m in network.sent if to == isolated.me)
    await propose(isolated, put(b"after"))
    await until(lambda: have_converged(replicas))
    for replica in replicas:
        await replica.stop()
    storage = open_storage(tmp_path / f"{isolated.me}", None)
    assert make_replica(storage).applied > 40  # It restarts from the received snapshot.
    storage.close()


class EntryDroppingNetwork(Network):
    """This network delivers no entries to member 3 while `drops_entries` is true."""

    drops_entries = True

    def _arrive(self, source: int, target: int, message: AnyMessage) -> None:
        if not (self.drops_entries and target == 3 and getattr(message, "entries", None)):
            super()._arrive(source, target, message)


async def test_a_member_is_ready_at_once_if_a_snapshot_covers_its_publication(tmp_path):
    network = EntryDroppingNetwork()
    leader, _, late = replicas = with_short_logs(tmp_path, network)
    late.start()
    await start_with_first_as_leader(replicas[:2])
    await until(lambda: leader.cluster.members[late.me].has_started)
    network.cut.add(late.me)
    while leader.raft.state.log.offset < 30:
        await propose(leader)
    network.drops_entries = False
    network.cut.clear()
    await until(lambda: late.applied >= 30)
    assert isinstance(await propose(late), Event)
    assert late.published.done()
    await asyncio.gather(*(replica.stop() for replica in replicas))


class ChunkLimitedNetwork(Network):
    """This network delivers only the first `chunks` chunks of a snapshot."""

    chunks = 0

    def _arrive(self, source: int, target: int, message: AnyMessage) -> None:
        if not isinstance(message, InstallSnapshot) or message.chunk < self.chunks:
            super()._arrive(source, target, message)


@pytest.mark.ci
async def test_a_snapshot_is_sent_faster_than_the_log_grows(tmp_path):
    network = ChunkLimitedNetwork()
    replicas = await start_with_short_logs(tmp_path, network)
    isolated, _, leader = sorted(replicas, key=lambda replica: replica.is_leader)
    network.cut.add(isolated.me)
    for number in range(45):
        await propose(leader, put(bytes(100_000), b"/1/%d" % number))
    await until(lambda: leader.raft.state.log.offset > 30)
    sizes = []
    send = leader.transport.send

    def send_and_write(messages):
        chunks = [message for _, message in messages if isinstance(message, InstallSnapshot)]
        sizes.append(sum(len(chunk.data) for chunk in chunks))
        if any(chunk.chunk == 2 for chunk in chunks):
            # Proposing in the core puts the entry into the very next Ready.
            command = leader.machine.encode(put(bytes(400_000)))
            leader.raft.propose([Proposal(NORMAL, bytes(REQUEST_NUMBER_BYTES) + command)])
            leader.scheduler.schedule()
        return send(messages)

    leader.transport.send = send_and_write
    network.chunks = 1000
    network.cut.clear()
    await until(lambda: have_converged(replicas))
    assert max(sizes) >= 800_000
    for replica in replicas:
        await replica.stop()


@pytest.mark.parametrize(
    "chunks", first_in_smoke([1, 0]), ids=["retained", "compacted if the follower is down"]
)
async def test_the_log_is_retained_on_disk_during_a_snapshot_transfer(tmp_path, chunks):
    network = ChunkLimitedNetwork()
    network.chunks = chunks
    replicas = await start_with_short_logs(tmp_path, network)
    isolated, _, leader = sorted(replicas, key=lambda replica: replica.is_leader)
    state = leader.raft.state
    network.cut.add(isolated.me)
    while state.log.offset < 30:
        await propose(leader)
    if chunks:
        network.cut.clear()
        progress = state.progress[isolated.me]
        await until(lambda: progress.mode == "snapshot" and progress.chunk_end > chunks)
    sent = min(leader.raft.snapshots_in_use())
    while state.snapshot.index < sent + 40:
        await propose(leader, put(b"v" * 10_000))
    assert state.log.offset > sent + 20, "the log in memory stays short"
    assert (leader.storage.first_index <= sent) == bool(chunks)
    assert list(leader.disk.snapshot_transfers()) == [isolated.me] * bool(chunks)
    installed = []
    install = isolated.storage.install_snapshot
    isolated.storage.install_snapshot = lambda meta, *others: (
        installed.append(meta.index),
        install(meta, *others),
    )
    network.chunks = 1000
    network.cut.clear()
    await until(lambda: have_converged(replicas))
    await until(lambda: not leader.disk.snapshot_transfers())
    assert (installed == [sent]) == bool(chunks)
    await until(lambda: leader.storage.first_index > sent + 20)
    for replica in replicas:
        await replica.stop()


async def test_a_snapshot_is_taken_in_slices_while_writes_continue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage = new_storage(tmp_path / "data")
    replica = make_replica(storage, snapshot_count=40, catch_up_entries=5)
    replica.start()
    await wait_until_ready(replica)
    log: list[str] = []
    begin = storage.begin_snapshot

    def recording(meta: SnapshotMeta) -> SnapshotWriter:
        writer = begin(meta)
        log.append("begin")
        _record_calls(monkeypatch, writer, "write", log)
        _record_calls(monkeypatch, writer, "commit", log)
        return writer

    monkeypatch.setattr(storage, "begin_snapshot", recording)
    number = 0
    while "commit" not in log:
        await propose(replica, put(b"v" * 100_000, b"/1/%d" % number))
        log.append("response")
        number += 1
    during = log[log.index("begin") : log.index("commit")]
    assert during.count("write") > 3
    assert during.count("response") > 3
    index = replica.store.index
    await replica.stop()
    restarted = make_replica(open_storage(tmp_path / "data", None))
    assert restarted.applied >= 40
    restarted.start()
    await wait_until_ready(restarted)
    assert restarted.store.index == index + 1  # It has published itself again.
    await restarted.stop()


async def test_the_log_is_bounded_in_bytes_whatever_the_number_of_entries(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "LOW_SPACE_LOG_BYTES", 100_000)
    monkeypatch.setattr(snapshotter, "RETAINED_LOG_BYTES", 500_000)
    monkeypatch.setattr(event_history, "MAX_HISTORY_BYTES", 500_000)
    replica = make_replica(storage)
    replica.start()
    await wait_until_ready(replica)
    log_sizes = []
    for _ in range(100):
        await propose(replica, put(b"v" * 100_000))
        log = replica.raft.state.log
        log_sizes.append(
            sum(len(entry.data) for entry in log.slice(log.offset + 1, log.last_index + 1))
        )
    assert replica.raft.state.snapshot.index > 50
    assert 1_000_000 < max(log_sizes) < 3_000_000
    assert storage._database.read("SELECT sum(length(entries)) FROM log")[0][0] < 3_000_000
    await replica.stop()


async def test_a_large_snapshot_is_checkpointed_in_small_steps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(database, "CHECKPOINT_PAGES", range(50, 51))
    monkeypatch.setattr(database, "MAX_CHECKPOINT_PAGES", 100)
    monkeypatch.setattr(database, "_MAX_SLOW_DISK_FACTOR", 1)  # This machine's disk may be slow.
    storage = new_storage(tmp_path / "data")
    replica = make_replica(storage, snapshot_count=20, catch_up_entries=5)
    frames: list[int] = []
    checkpoint = storage._database.checkpoint
    monkeypatch.setattr(storage._database, "checkpoint", lambda: frames.append(checkpoint()))
    replica.start()
    await wait_until_ready(replica)
    for number in range(20):
        await propose(replica, put(b"v" * 100_000, b"/1/%d" % number))
    await until(lambda: replica.raft.state.snapshot.index > 0)
    assert sum(frames) > 600  # The log and the snapshot take 2 MB each.
    assert max(frames) < 200
    await replica.stop()


def _record_calls(
    patch: pytest.MonkeyPatch, writer: SnapshotWriter, name: str, log: list[str]
) -> None:
    """Appends `name` to `log` whenever the writer's method of that name is called."""
    method = getattr(writer, name)

    def recording(*arguments: bytes) -> None:
        log.append(name)
        method(*arguments)

    patch.setattr(writer, name, recording)
