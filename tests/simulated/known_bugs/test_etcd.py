"""Tests of for bugs that etcd once had, in its v2 and v3 stores and around them."""

import asyncio
import shutil
import threading
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from tests.harness.in_process.raft import drain_ready, entries, leader
from tests.harness.in_process.replicas import (
    make_replica,
    new_storage,
    propose,
    put,
    read,
    wait_until_ready,
)
from tests.harness.in_process.v2_snapshots import digest, dump, load
from tests.harness.in_process.v2_store import NOW, SECOND, watch
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.simulated.known_bugs.crashes import Crashes, after_restart
from vard_http._replica import ServerReplica
from vard_http._statemachine.v2 import (
    CompareAndSwap,
    Create,
    Event,
    Store,
    StoreError,
    apply,
)
from vard_http._statemachine.v2.event_history import MAX_HISTORY_EVENTS
from vard_http._storage import Storage
from vard_http.raft import AppendEntries, AppendEntriesReply, Entry, HardState

pytestmark = pytest.mark.ci


def busy_store(events: int) -> Store:
    """Returns a store with this many set and delete events below /1/q."""
    store = Store()
    while store.index < events:
        number = store.index
        match number % 7:
            case 3:
                store.delete(b"/1/q/%d" % (number - 1), now=NOW)
            case 5:
                store.set(b"/1/q/dir/a", b"", now=NOW)
            case 6:
                store.delete(b"/1/q/dir", recursive=True, now=NOW)
            case _:
                store.set(b"/1/q/%d" % number, b"v", now=NOW)
    return store


def follow(store: Store, since: int, renew: Callable[[Store], Store]) -> list[int]:
    """Returns the indexes that a client receives if it opens a new watch for each event."""
    indexes: list[int] = []
    while True:
        received, watcher = watch(store, b"/1/q", recursive=True, since=since)
        if not received.events:
            watcher.cancel()
            return indexes
        indexes.append(received.events[0].index)
        since = indexes[-1] + 1
        if since % 97 == 0:
            store = renew(store)


@pytest.mark.parametrize(
    "renew", [lambda store: store, lambda store: load(dump(store))], ids=["same", "restored"]
)
def test_etcd_watch_events_are_lost_or_come_twice_around_a_reconnect(
    renew: Callable[[Store], Store],
) -> None:
    """etcd#17247, #15220, #17529 (twice or out of order), #1074 (lost, in the v2 store).

    Here: a client that follows a queue would do a job twice, or never.
    """
    assert follow(busy_store(900), 1, renew) == list(range(1, 901))


def test_etcd_watch_events_are_lost_around_a_compaction() -> None:
    """etcd#18089, #19179: a delete at exactly the compaction revision was left out.

    Here: a client would silently miss the oldest retained event.
    """
    for last in range(MAX_HISTORY_EVENTS + 1, MAX_HISTORY_EVENTS + 9):
        store = load(dump(busy_store(last)))
        oldest = last - MAX_HISTORY_EVENTS + 1
        assert follow(store, oldest, lambda same: same) == list(range(oldest, last + 1))
        with pytest.raises(StoreError) as rejected:
            watch(store, b"/1/q", recursive=True, since=oldest - 1)
        assert rejected.value.code == 401


def test_etcd_a_watch_misses_what_happened_while_its_member_was_away() -> None:
    """etcd#15271, and its v2 store: restoring a snapshot did not notify the watchers.

    Here: a stream on a lagging member would have a silent gap.
    """
    behind = busy_store(100)
    ahead = busy_store(600)
    stream, _ = watch(behind, b"/1/q", recursive=True, stream=True)
    once, _ = watch(behind, b"/1/q", recursive=True, since=300)
    behind.restore(dump(ahead))
    behind.set(b"/1/q/after", b"", now=NOW)
    assert [event.index for event in stream.events] == list(range(101, 602))
    assert [event.index for event in once.events] == [300]


def test_etcd_a_watch_from_a_future_index_gets_events_from_before_it() -> None:
    """etcd#20221.

    Here: a client that knows of a later write would act on an earlier one.
    """
    store = busy_store(50)
    received, _ = watch(store, b"/1/q", recursive=True, stream=True, since=80)
    while store.index < 90:
        store.set(b"/1/q/x", b"", now=NOW)
    assert [event.index for event in received.events] == list(range(80, 91))


def test_etcd_a_lock_without_fencing_lets_two_work_at_once() -> None:
    """Jepsen, etcd 3.4.3 (2020): a client that pauses beyond its lease continues without the lock.

    Here: the same applies to a TTL, but the lock's index is a fencing token. A key below /v2/keys
    can check it with prevIndex, and any other resource can compare it.
    """
    store = Store()
    first = apply(store, Create(NOW, b"/1/lock", b"a", expires=NOW + SECOND))
    store.delete_expired(NOW + 2 * SECOND)
    second = apply(store, Create(NOW + 2 * SECOND, b"/1/lock", b"b"))
    assert first is not None
    assert second is not None
    assert first.index < second.index
    # The first holder resumes, and tries to renew the lock and to write the guarded key.
    for path in (b"/1/lock", b"/1/guarded"):
        store.set(b"/1/guarded", b"of b", now=NOW)
        late = CompareAndSwap(NOW + 3 * SECOND, path, b"a", prev_index=first.index)
        with pytest.raises(StoreError) as rejected:
            apply(store, late)
        assert rejected.value.code == 101


async def test_etcd_a_crash_between_apply_and_index_update_applies_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """etcd#13766, 3.5.0 to 3.5.2: the applied index was saved separately from its data.

    See the postmortem "v3.5 data inconsistency".

    Here: one member would create in-order keys (POST) twice, and diverge from the others.
    """
    storage = new_storage(tmp_path / "data")
    node = make_replica(storage, snapshot_count=8, catch_up_entries=2)
    node.start()
    await wait_until_ready(node)
    states: dict[int, str] = {}
    crashes = Crashes(tmp_path / "data", monkeypatch)
    for _ in range(30):
        await propose(node, Create(NOW, b"/1/q", b"job", in_order=True))
        states[node.applied] = digest(node.store)
    await until(lambda: node.raft.state.snapshot.index > 20)
    await node.stop()
    monkeypatch.undo()
    compared = 0
    for copy in crashes.copies[:-2:2]:
        content = after_restart(copy)
        if content.index in states:
            assert digest(content.store) == states[content.index]
            compared += 1
    assert compared > 20


class StuckDisk:
    """Blocks a storage's appends while `go` is cleared."""

    def __init__(self, storage: Storage, patch: pytest.MonkeyPatch) -> None:
        self.go = threading.Event()
        self.go.set()
        append = storage.append

        def slowly(batch: Sequence[Entry], hard_state: HardState | None) -> None:
            self.go.wait(TIMEOUT_SECONDS)
            append(batch, hard_state)

        patch.setattr(storage, "append", slowly)


async def test_etcd_a_leader_with_a_stuck_disk_keeps_leading(
    trio: list[ServerReplica], monkeypatch: pytest.MonkeyPatch
) -> None:
    """etcd#15247, #7312: heartbeats continued although no write could be persisted.

    Here: every write would time out for as long as the disk hangs.
    """
    stuck_leader = next(node for node in trio if node.is_leader)
    others = [node for node in trio if node is not stuck_leader]
    disk = StuckDisk(stuck_leader.storage, monkeypatch)
    await propose(stuck_leader)
    await propose(stuck_leader)
    disk.go.clear()
    assert isinstance(await propose(stuck_leader, put(b"stuck")), Event)
    await until(lambda: any(node.is_leader for node in others))
    assert isinstance(await propose(others[0], put(b"on")), Event)
    await until(lambda: not stuck_leader.is_leader)
    disk.go.set()
    await until(lambda: len({digest(node.store) for node in trio}) == 1)


async def test_etcd_a_single_node_acknowledges_before_its_log_is_safe(tmp_path: Path) -> None:
    """etcd#14370: a single member applied committed entries while it still wrote the WAL.

    Here: a power cut right after the response would lose the write.
    """
    data = tmp_path / "data"
    node = make_replica(new_storage(data))
    node.start()
    await wait_until_ready(node)
    copies: list[Path] = []
    for number in range(5):
        done = asyncio.Event()

        def on_applied(_: object, number: int = number, done: asyncio.Event = done) -> None:
            copies.append(shutil.copytree(data, tmp_path / f"{number}"))
            done.set()

        node.proposals.propose(put(b"v", b"/1/%d" % number), on_applied)
        await done.wait()
    await node.stop()
    for number, copy in enumerate(copies):
        assert after_restart(copy).store.peek(b"/1/%d" % number) is not None


def test_etcd_a_paused_leader_serves_a_stale_read() -> None:
    """etcd#20418: a leader that resumed after a pause served reads from its old state.

    Here: a quorum read would miss a write that was acknowledged during the pause.
    """
    raft = leader(log=entries(1), term=1, commit=1)
    for follower in (2, 3):
        raft.step(follower, AppendEntriesReply(raft.term, True, raft.state.log.last_index))
    drain_ready(raft)
    # The leader pauses. Old replies, a client's read and the new leader's message queue up.
    raft.read_index(7)
    for follower in (2, 3):
        raft.step(follower, AppendEntriesReply(raft.term, True, raft.state.log.last_index))
    assert not [state for ready in drain_ready(raft) for state in ready.reads]
    raft.step(2, AppendEntries(raft.term + 1, 2, raft.term, tuple(entries(9, start=3)), 3))
    raft.step(3, AppendEntriesReply(raft.term - 1, True, 3, read_round=9))
    assert not [state for ready in drain_ready(raft) for state in ready.reads]
    assert not raft.is_leader


async def test_etcd_a_partitioned_leader_serves_a_stale_read(
    trio: list[ServerReplica],
) -> None:
    """Jepsen, etcd 0.4.1 (2014); etcd#20418.

    Here: two clients that read one after the other would see time go back.
    """
    old = next(node for node in trio if node.is_leader)
    others = [node for node in trio if node is not old]
    network = old.transport.network  # type: ignore[attr-defined]
    network.cut.add(old.me)
    waiting = read(old)
    await until(lambda: any(node.is_leader for node in others))
    await propose(others[0], put(b"new"))
    assert not waiting.done()
    network.cut.clear()
    assert await waiting is None
    found = old.store.peek(b"/1/k")
    assert getattr(found, "value", None) == b"new"
