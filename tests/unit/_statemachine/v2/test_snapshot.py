"""Checks that a store can be snapshotted, restored and compared by digest."""

from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.in_process.v2_snapshots import digest, dump, load
from tests.harness.in_process.v2_store import (
    NOW,
    SECOND,
    EventCollector,
    commands,
    keys,
    run,
    store_with,
    swept,
    watch,
)
from vard_http._statemachine.v2 import (
    Command,
    Node,
    Set,
    Store,
    StoreSnapshotError,
    digest_in_slices,
    encode_store_snapshot,
)
from vard_http._statemachine.v2.event_history import MAX_HISTORY_EVENTS
from vard_http._statemachine.v2.snapshot import StoreSnapshotDecoder
from vard_http._statemachine.v2.store import NODES_PER_DIGEST_SLICE

logs = st.lists(commands, max_size=40)


def _bodies(store: Store) -> list[bytes]:
    return [event.to_json() for event in store.history.since(0)]


def _large_store() -> Store:
    """Returns a store whose snapshot has several chunks of events and several of nodes."""
    store = Store()
    for number in range(1200):
        store.set(b"/1/d%d/k%d" % (number % 7, number), b"x" * 200, now=NOW)
    return store


@settings(deadline=None)
@given(logs)
def test_a_restored_store_equals_the_original(log: list[Command]) -> None:
    store = Store()
    run(store, log)
    loaded = load(dump(store))
    assert digest(loaded) == digest(store)
    assert loaded.index == store.index
    assert loaded.stats == store.stats
    assert loaded.has_ttl == swept(store).has_ttl
    assert _bodies(loaded) == _bodies(store)
    listing = store.get(b"/1", recursive=True, now=NOW).to_json()
    assert loaded.get(b"/1", recursive=True, now=NOW).to_json() == listing


@pytest.mark.ci
@settings(deadline=None)
@given(logs, logs)
def test_a_restored_store_applies_later_commands_like_the_original(
    before: list[Command], after: list[Command]
) -> None:
    store = Store()
    run(store, before)
    loaded = load(dump(store))
    run(store, after)
    run(loaded, after)
    assert digest(loaded) == digest(store)
    assert _bodies(loaded) == _bodies(store)


@pytest.mark.ci
@settings(deadline=None)
@given(logs, logs)
def test_a_snapshot_is_unaffected_by_later_writes(
    before: list[Command], later: list[Command]
) -> None:
    store = Store()
    run(store, before)
    expected = digest(store)
    chunks = dump(store)
    run(store, later)
    assert digest(load(chunks)) == expected


@settings(deadline=None)
@given(logs, logs)
def test_a_decoded_tree_shares_exactly_its_unchanged_files_with_the_old_one(log, later_log):
    old, new = Store(), Store()
    run(old, log)
    run(new, log + later_log)
    decoder = StoreSnapshotDecoder(old.peek(b"/"))
    for chunk in dump(new):
        decoder.add(chunk)
    restored = Store()
    restored.adopt(decoder.finish())
    assert digest(restored) == digest(new)
    for path in {command.path for command in log if hasattr(command, "path")}:
        if (entry := restored.peek(path)) is not None:
            is_unchanged_file = isinstance(entry, Node) and entry == old.peek(path)
            assert (entry is old.peek(path)) == is_unchanged_file


def test_writes_between_chunks_do_not_reach_the_snapshot() -> None:
    store = _large_store()
    expected = digest(store)
    chunks = []
    for number, chunk in enumerate(dump(store)):
        chunks.append(chunk)
        store.set(b"/1/d%d/k%d" % (number % 7, number), b"changed", now=NOW)
        store.set(b"/1/d%d/new%d" % (number % 7, number), b"", now=NOW)
        store.delete(b"/1/d%d/k%d" % (number % 7, 1050 + number), now=NOW)
        store.update(b"/1/d%d" % (number % 7), b"", expires=NOW + SECOND, now=NOW)
    assert len(chunks) > 5
    assert digest(load(chunks)) == expected
    assert digest(store) != expected


def test_two_snapshots_may_overlap() -> None:
    store = _large_store()
    first = dump(store)
    first_digest = digest(store)
    store.set(b"/1/d0/k0", b"", now=NOW)
    second = dump(store)
    second_digest = digest(store)
    store.set(b"/1/d0/k0", b"again", now=NOW)
    assert digest(load(second)) == second_digest
    assert digest(load(first)) == first_digest


def test_chunks_are_of_moderate_size() -> None:
    sizes = [len(chunk) for chunk in dump(_large_store())]
    assert max(sizes) < 80 * 1024


def test_a_value_larger_than_a_chunk_survives() -> None:
    store = Store()
    store.set(b"/1/big", b"x" * 300_000, now=NOW)
    assert digest(load(dump(store))) == digest(store)


def test_a_deep_tree_survives() -> None:
    store = store_with(b"/1" + b"/d" * 3000)
    assert digest(load(dump(store))) == digest(store)


def test_order_of_insertion_survives() -> None:
    store = store_with(b"/1/c", b"/1/a/x", b"/1/b")
    assert keys(load(dump(store)).get(b"/1", now=NOW)) == ["/c", "/a", "/b"]


def test_restored_refresh_events_are_not_delivered_to_watchers() -> None:
    store = store_with(b"/1/l")
    store.update(b"/1/l", b"", expires=NOW + SECOND, refresh=True, now=NOW)
    collector, _ = watch(load(dump(store)), b"/1/l", since=2)
    assert collector.events == []


def _without(chunks: list[bytes], number: int) -> list[bytes]:
    return chunks[:number] + chunks[number + 1 :]


def _flipped(chunk: bytes, at: int) -> bytes:
    return chunk[:at] + bytes([chunk[at] ^ 1]) + chunk[at + 1 :]


def _damaged() -> list[tuple[str, list[bytes]]]:
    chunks = list(dump(_large_store()))
    last = len(chunks) - 1
    return [
        ("no chunks", []),
        ("without the head", chunks[1:]),
        ("without a middle chunk", _without(chunks, 4)),
        ("without the end", chunks[:-1]),
        ("chunks swapped", [chunks[0], chunks[2], chunks[1], *chunks[3:]]),
        ("chunks of nodes swapped", [*chunks[:-3], chunks[-2], chunks[-3], chunks[last]]),
        ("a chunk twice", [*chunks[:3], chunks[2], *chunks[3:]]),
        ("something after the end", [*chunks, chunks[last]]),
        ("a flipped checksum bit", [_flipped(chunks[0], 0), *chunks[1:]]),
        ("a flipped body bit", [*chunks[:last], _flipped(chunks[last], -1)]),
        ("a flipped value bit", [*chunks[:-2], _flipped(chunks[-2], 500), chunks[last]]),
        ("a chunk cut short", [*chunks[:2], chunks[2][:-1], *chunks[3:]]),
        ("an empty chunk", [*chunks[:2], b"", *chunks[2:]]),
        ("not a dump", [b"something else entirely"]),
    ]


@pytest.mark.parametrize("chunks", [pytest.param(row[1], id=row[0]) for row in _damaged()])
def test_a_corrupt_snapshot_is_rejected_and_the_store_is_unchanged(chunks: list[bytes]) -> None:
    store = store_with(b"/1/mine")
    before = digest(store)
    with pytest.raises(StoreSnapshotError):
        store.restore(chunks)
    assert digest(store) == before


def test_a_history_that_does_not_end_at_the_index_is_rejected() -> None:
    snapshot = store_with(b"/1/a", b"/1/b").freeze()
    snapshot.history.pop()
    with pytest.raises(StoreSnapshotError):
        Store().restore(encode_store_snapshot(snapshot))


def test_restored_stores_keep_their_watchers() -> None:
    ahead = store_with(b"/1/a")
    behind = Store()
    collector, watcher = watch(behind, b"/1/later", since=5)
    behind.restore(dump(ahead))
    assert watcher.hub is not None
    assert b'"watchers":1' in behind.stats_json()
    for _ in range(5):
        behind.set(b"/1/later", b"", now=NOW)
    assert [event.index for event in collector.events] == [5]


def test_watchers_receive_missed_events_after_a_restore() -> None:
    ahead = store_with(b"/1/a", b"/1/p/q")
    behind = load(dump(ahead))
    ahead.set(b"/1/a", b"2", now=NOW)
    ahead.set(b"/1/a", b"3", now=NOW)
    ahead.update(b"/1/a", b"", expires=NOW + SECOND, refresh=True, now=NOW)
    ahead.delete(b"/1/p", recursive=True, now=NOW)
    one_shot, _ = watch(behind, b"/1/a")
    stream, _ = watch(behind, b"/1", recursive=True, stream=True)
    below, _ = watch(behind, b"/1/p/q")
    behind.restore(dump(ahead))
    assert [event.index for event in one_shot.events] == [3]
    assert [event.index for event in stream.events] == [3, 4, 6]
    assert below.received == [("delete", b"/1/p")]


def test_watchers_with_a_gap_in_the_restored_history_are_dropped() -> None:
    ahead = store_with(b"/1/a")
    behind = load(dump(ahead))
    for _ in range(MAX_HISTORY_EVENTS + 1):
        ahead.set(b"/1/b", b"", now=NOW)
    dropped: list[str] = []
    collector = EventCollector()
    for name, since in (("now", 0), ("later", ahead.history.start_index)):
        behind.watch(
            b"/1/b",
            stream=True,
            since=since,
            deliver=collector,
            on_gap=partial(dropped.append, name),
        )
    behind.restore(dump(ahead))
    assert dropped == ["now"]
    assert behind.watchers == 1
    assert len(collector.events) == MAX_HISTORY_EVENTS


def test_counters_are_restored_from_the_snapshot() -> None:
    store = store_with(b"/1/a")
    behind = Store()
    behind.auth_enabled()
    behind.restore(dump(store))
    assert behind.stats == store.stats
    store.set(b"/1/b", b"", now=NOW)
    assert behind.stats.sets_success == 1


@pytest.mark.parametrize(
    "difference",
    [
        Set(NOW, b"/1/new", b""),
        Set(NOW, b"/1/a", b"other"),
        Set(NOW, b"/1/a", b"v"),
        Set(NOW, b"/1/a", b"", directory=True),
        Set(NOW, b"/1/a", b"v", expires=NOW + SECOND),
    ],
)
def test_different_stores_have_different_digests(difference: Set) -> None:
    first = store_with(b"/1/a", b"/1/b")
    other = store_with(b"/1/a", b"/1/b")
    assert digest(first) == digest(other)
    run(other, [difference])
    first.set(b"/1/b", b"v", now=NOW)
    assert first.index == other.index
    assert digest(first) != digest(other)


def test_the_digest_ignores_counters_and_insertion_order() -> None:
    first = store_with(b"/1/x", b"/1/y", b"/1/x", b"/1/x")
    other = store_with(b"/1/x", b"/1/y")
    other.delete(b"/1/x", now=NOW)
    other.set(b"/1/x", b"v", now=NOW)
    assert first.stats != other.stats
    assert keys(first.get(b"/1", now=NOW)) != keys(other.get(b"/1", now=NOW))
    assert digest(first) == digest(other)


def test_a_digest_is_unaffected_by_writes_between_its_slices() -> None:
    store = Store()
    for number in range(3 * NODES_PER_DIGEST_SLICE):
        store.set(b"/k/%d" % number, b"1", now=0)
    before = digest(store)
    slices = digest_in_slices(store.freeze())
    results = [next(slices)]
    store.set(b"/k/0", b"2", now=0)
    store.delete(b"/k/1", now=0)
    results += slices
    assert results == ["", "", "", before]
    assert digest(store) != before
