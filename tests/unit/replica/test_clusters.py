"""Three nodes in one event loop: promises, hand-over, snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.unit.replica.support import (
    SLOW_ELECTIONS,
    AdjustableClock,
    Network,
    make_replica,
    new_storage,
    propose,
    put,
    start_with_first_as_leader,
    until,
    wait_until_ready,
)
from vard_http.raft import (
    AnyMessage,
    AppendEntriesReply,
    Entry,
    HardState,
    InstallSnapshot,
    Proposal,
    Propose,
    SnapshotMeta,
)
from vard_http.raft.messages import NORMAL, RequestVoteReply
from vard_http.replica import ServerReplica, snapshotter
from vard_http.statemachine.key_history import AuthoredCommand
from vard_http.storage import SnapshotWriter, Storage, database, open_storage
from vard_http.v2.store import Delete, Event, encode, event_history


def leader_of(nodes: list[ServerReplica]) -> ServerReplica:
    return next(node for node in nodes if node.is_leader)


def same(nodes: list[ServerReplica]) -> bool:
    return len({node.machine.digest() for node in nodes}) == 1


class Witness(Network):
    """Compares what a server promises with what it has made durable by then."""

    def __init__(self) -> None:
        super().__init__()
        self.last: dict[int, int] = {}
        self.term: dict[int, int] = {}
        self.promises = 0
        self.broken: list[AnyMessage] = []

    def watch(self, storage: Storage, patch: pytest.MonkeyPatch) -> None:
        me, append = storage.identity.node_id, storage.append

        def noting(entries: Sequence[Entry], hard_state: HardState | None) -> None:
            append(entries, hard_state)
            if entries:
                self.last[me] = entries[-1].index
            if hard_state is not None:
                self.term[me] = hard_state.term

        recovered = storage.recover()
        self.last[me], self.term[me] = len(recovered.entries), recovered.hard_state.term
        patch.setattr(storage, "append", noting)

    def deliver(self, source: int, target: int, message: AnyMessage) -> None:
        if isinstance(message, AppendEntriesReply) and message.success:
            self._promise(message, message.index <= self.last[source])
        if isinstance(message, RequestVoteReply) and message.vote_granted and not message.pre_vote:
            self._promise(message, message.term <= self.term[source])
        super().deliver(source, target, message)

    def _promise(self, message: AnyMessage, kept: bool) -> None:
        self.promises += 1
        if not kept:
            self.broken.append(message)


async def test_servers_promise_only_what_is_durable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    witness, nodes = Witness(), []
    for me in (1, 2, 3):
        storage = new_storage(tmp_path / f"{me}", me, 3)
        witness.watch(storage, monkeypatch)
        nodes.append(make_replica(storage, witness, settings=SLOW_ELECTIONS))
    await start_with_first_as_leader(nodes)
    for _ in range(10):
        await asyncio.gather(*(propose(node) for node in nodes for _ in range(5)))
    assert witness.promises > 20
    assert witness.broken == []
    for node in nodes:
        await node.stop()


async def test_all_members_answer_and_come_to_the_same(trio: list[ServerReplica]) -> None:
    assert all(node.store.index == 7 for node in trio)
    outcomes = await asyncio.gather(
        *(propose(node, put(key=b"/1/%d" % node.me)) for node in trio for _ in range(10))
    )
    assert all(isinstance(outcome, Event) for outcome in outcomes)
    await until(lambda: same(trio))
    assert trio[0].store.index == 37


async def test_what_a_peer_proposes_is_dropped_if_nobody_could_apply_it(
    trio: list[ServerReplica],
) -> None:
    leader = leader_of(trio)
    junk = [Proposal(kind, b"x" * size) for kind in range(-1, 4) for size in (0, 8, 20)]
    rootless = AuthoredCommand("me", Delete(1, b"1", recursive=True))
    junk.append(Proposal(NORMAL, bytes(8) + leader.machine.encode(rootless)))
    sound = Proposal(NORMAL, bytes(8) + encode(put(b"sound")))
    index = leader.store.index
    leader.receive(next(node.me for node in trio if node is not leader), Propose((*junk, sound)))
    await until(lambda: all(node.store.index == index + 1 for node in trio))
    assert isinstance(await propose(leader), Event)
    await until(lambda: same(trio))


async def test_a_command_that_takes_all_members_long_costs_no_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    network = Network()
    clocks = [AdjustableClock() for _ in range(3)]
    nodes = [
        make_replica(
            new_storage(tmp_path / f"{me}", me, 3), network, settings=SLOW_ELECTIONS, clock=clock
        )
        for me, clock in enumerate(clocks, 1)
    ]
    await start_with_first_as_leader(nodes)
    led = [(node.term, node.leader) for node in nodes]
    for node, clock in zip(nodes, clocks, strict=True):
        apply = node.machine.apply

        def slowly(*entry: Any, apply: Any = apply, clock: AdjustableClock = clock) -> Any:
            clock.ahead += 5
            return apply(*entry)

        monkeypatch.setattr(node.machine, "apply", slowly)
    for node in nodes:
        assert isinstance(await propose(node), Event)
    await until(lambda: same(nodes))
    assert [(node.term, node.leader) for node in nodes] == led
    followers = [node for node in nodes if not node.is_leader]
    assert all(node.raft_time_ms() - node.raft.state.leader_contact < 5000 for node in followers)
    await asyncio.gather(*(node.stop() for node in nodes))


async def test_a_leader_that_stops_hands_over_first(trio: list[ServerReplica]) -> None:
    leader = leader_of(trio)
    others = [node for node in trio if node is not leader]
    term = leader.term
    await leader.stop()
    assert not leader.is_leader
    await until(lambda: any(node.is_leader for node in others))
    assert all(node.term > term for node in others)
    assert isinstance(await propose(others[0]), Event)


async def test_a_leader_hands_over_to_whom_it_is_told(trio: list[ServerReplica]) -> None:
    leader = leader_of(trio)
    chosen = next(node for node in trio if node is not leader)
    await leader.leadership.transfer(chosen.me)
    await until(lambda: all(node.metrics.leaders[-1][2] == chosen.me for node in trio))
    assert {node.metrics.leaders[-1][1] for node in trio} == {chosen.term}


async def test_only_a_leader_hands_over_and_only_to_a_voter_it_hears_from(
    trio: list[ServerReplica],
) -> None:
    leader = leader_of(trio)
    follower = next(node for node in trio if node is not leader)
    assert not await follower.leadership.transfer()
    assert not await leader.leadership.transfer(99)
    assert leader.is_leader


async def test_two_go_on_without_the_third_which_catches_up(trio: list[ServerReplica]) -> None:
    lost = leader_of(trio)
    network: Network = lost.transport.network  # type: ignore[attr-defined]
    network.cut.add(lost.me)
    others = [node for node in trio if node is not lost]
    await until(lambda: any(node.is_leader for node in others))
    for _ in range(10):
        await propose(others[0])
    assert lost.store.index == 7
    network.cut.clear()
    await until(lambda: same(trio))
    assert lost.store.index == 17


async def with_short_logs(tmp_path: Path, network: Network) -> list[ServerReplica]:
    """Three at work, which take a snapshot every 20 entries."""
    nodes = [
        make_replica(
            new_storage(tmp_path / f"{me}", me, 3),
            network,
            settings=SLOW_ELECTIONS,
            snapshot_count=20,
            catch_up_entries=5,
        )
        for me in (1, 2, 3)
    ]
    await start_with_first_as_leader(nodes)
    return nodes


async def test_one_that_was_away_too_long_gets_a_snapshot(tmp_path: Path) -> None:
    network = Network()
    nodes = await with_short_logs(tmp_path, network)
    lost = next(node for node in nodes if not node.is_leader)
    others = [node for node in nodes if node is not lost]
    network.cut.add(lost.me)
    for number in range(60):
        await propose(others[0], put(b"%d" % number))
    await until(lambda: all(node.raft.state.snapshot.index > 40 for node in others))
    network.cut.clear()
    await until(lambda: same(nodes))
    assert any(isinstance(m, InstallSnapshot) for _, to, m in network.sent if to == lost.me)
    await propose(lost, put(b"after"))
    await until(lambda: same(nodes))
    for node in nodes:
        await node.stop()
    storage = open_storage(tmp_path / f"{lost.me}", None)
    assert make_replica(storage).applied > 40  # it begins with what it was sent
    storage.close()


class Narrow(Network):
    """Of a snapshot only so many `chunks` arrive."""

    chunks = 0

    def _arrive(self, source: int, target: int, message: AnyMessage) -> None:
        if not isinstance(message, InstallSnapshot) or message.chunk < self.chunks:
            super()._arrive(source, target, message)


@pytest.mark.parametrize(
    ("chunks", "size", "stays"),
    [(1, 10, True), (1, 10_000, False), (0, 10, False)],
    ids=["stays", "goes beyond a bound", "goes if the follower is silent"],
)
async def test_the_log_after_a_snapshot_that_is_being_sent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, chunks: int, size: int, stays: bool
) -> None:
    monkeypatch.setattr(snapshotter, "TRANSFER_LOG_BYTES", 100_000)
    network = Narrow()
    network.chunks = chunks
    nodes = await with_short_logs(tmp_path, network)
    lost, _, leader = sorted(nodes, key=lambda node: node.is_leader)
    state = leader.raft.state
    network.cut.add(lost.me)
    while state.log.offset < 30:
        await propose(leader)
    network.cut.clear()
    progress = state.progress[lost.me]
    await until(lambda: progress.mode == "snapshot" and progress.chunk_end > chunks)
    sent = min(leader.raft.snapshots_in_use())
    while state.snapshot.index < sent + 40:
        await propose(leader, put(b"v" * size))
    assert (state.log.offset <= sent) == stays
    network.chunks = 1000
    await until(lambda: same(nodes))
    for node in nodes:
        await node.stop()


async def test_a_snapshot_is_made_in_slices_while_writes_go_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage = new_storage(tmp_path / "data")
    node = make_replica(storage, snapshot_count=40, catch_up_entries=5)
    node.start()
    await wait_until_ready(node)
    log: list[str] = []
    begin = storage.begin_snapshot

    def noting(meta: SnapshotMeta) -> SnapshotWriter:
        writer = begin(meta)
        log.append("begin")
        _note(monkeypatch, writer, "write", log)
        _note(monkeypatch, writer, "commit", log)
        return writer

    monkeypatch.setattr(storage, "begin_snapshot", noting)
    number = 0
    while "commit" not in log:
        await propose(node, put(b"v" * 100_000, b"/1/%d" % number))
        log.append("answer")
        number += 1
    during = log[log.index("begin") : log.index("commit")]
    assert during.count("write") > 3
    assert during.count("answer") > 3
    index = node.store.index
    await node.stop()
    again = make_replica(open_storage(tmp_path / "data", None))
    assert again.applied >= 40
    again.start()
    await wait_until_ready(again)
    assert again.store.index == index + 1  # it has published itself again
    await again.stop()


async def test_the_log_is_bounded_in_bytes_whatever_the_number_of_entries(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "LOW_SPACE_LOG_BYTES", 100_000)
    monkeypatch.setattr(snapshotter, "RETAINED_LOG_BYTES", 500_000)
    monkeypatch.setattr(event_history, "MAX_HISTORY_BYTES", 500_000)
    node = make_replica(storage)
    node.start()
    await wait_until_ready(node)
    kept = []
    for _ in range(100):
        await propose(node, put(b"v" * 100_000))
        log = node.raft.state.log
        kept.append(sum(len(entry.data) for entry in log.slice(log.offset + 1, log.last_index + 1)))
    assert node.raft.state.snapshot.index > 50
    assert 1_000_000 < max(kept) < 3_000_000
    assert storage._database.query("SELECT sum(length(entries)) FROM log")[0][0] < 3_000_000
    await node.stop()


async def test_a_large_snapshot_does_not_pile_up_one_long_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(database, "CHECKPOINT_PAGES", range(50, 51))
    storage = new_storage(tmp_path / "data")
    node = make_replica(storage, snapshot_count=20, catch_up_entries=5)
    frames: list[int] = []
    checkpoint = storage._database.checkpoint
    monkeypatch.setattr(storage._database, "checkpoint", lambda: frames.append(checkpoint()))
    node.start()
    await wait_until_ready(node)
    for number in range(20):
        await propose(node, put(b"v" * 100_000, b"/1/%d" % number))
    await until(lambda: node.raft.state.snapshot.index > 0)
    assert sum(frames) > 600  # 2 MB of log and as much of a snapshot
    assert max(frames) < 200
    await node.stop()


def _note(patch: pytest.MonkeyPatch, writer: SnapshotWriter, name: str, log: list[str]) -> None:
    """Have calls of a writer's method noted in `log` by its name."""
    method = getattr(writer, name)

    def noting(*arguments: bytes) -> None:
        log.append(name)
        method(*arguments)

    patch.setattr(writer, name, noting)
