"""Checks that every v3 watcher gets exactly its events, once and in order."""

import random

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.in_process.v3_store import FakeWatchClient, create_watch
from tests.harness.tiers import first_in_smoke
from vard_http._protobuf.messages import (
    CompactionRequest,
    DeleteRangeRequest,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCancelRequest,
    WatchProgressRequest,
    WatchRequest,
)
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.keys.key_index import bounds
from vard_http._statemachine.mvcc.keys.sweeping import sweep_rows
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.mvcc.watch import delivery
from vard_http._statemachine.mvcc.watch.delivery import RESPONSES_PER_SLICE
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http._statemachine.mvcc.watch.watch_stream import WatchStream
from vard_http._statemachine.mvcc.watch.watcher_index import WatcherIndex

KEYS = (b"a", b"ab", b"abc", b"b", b"ba", b"c")
RANGES = ((b"a", b""), (b"a", b"b"), (b"ab", b"ac"), (b"b", b"\0"), (b"\0", b"\0"), (b"aa", b"bb"))


def put(store: MvccStore, hub: WatchHub, key: bytes) -> None:
    store.put(PutRequest(key=key, value=b"v"))
    hub.publish(store.changes)


@pytest.mark.parametrize("seed", first_in_smoke(range(40)))
def test_every_watcher_gets_its_events_once_and_in_order(seed: int) -> None:
    rng = random.Random(seed)
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    written: list[tuple[int, bytes]] = []
    watching = []
    for _ in range(200):
        if rng.random() < 0.1:
            client = FakeWatchClient()
            stream = WatchStream(hub, client, 1 << 20)
            key, range_end = rng.choice(RANGES)
            start = rng.choice((0, rng.randint(1, store.revisions.revision + 5)))
            watching.append((stream, key, range_end, start or store.revisions.revision + 1))
            stream.receive(create_watch(key, range_end, start))
        if rng.random() < 0.3 and watching:
            stream = rng.choice(watching)[0]
            stream.client.busy ^= True
            stream.resume()
        if rng.random() < 0.3:
            hub.catch_up()
        key = rng.choice(KEYS)
        put(store, hub, key)
        written.append((store.revisions.revision, key))
    for stream, *_ in watching:
        stream.client.busy = False
        stream.resume()
    while hub.catch_up():
        pass
    for stream, key, range_end, start in watching:
        first, end = bounds(key, range_end)
        expected = [
            (revision, changed)
            for revision, changed in written
            if revision >= start and first <= changed and (end is None or changed < end)
        ]
        assert stream.client.changes(0) == expected


def test_a_compacted_watcher_is_cancelled_with_the_compact_revision() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    for _ in range(5):
        put(store, hub, b"a")
    store.compact(CompactionRequest(revision=4))
    client = FakeWatchClient()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create_watch(b"a", start=3))
    hub.catch_up()
    created, ended = client.responses
    assert (created.created, ended.canceled, ended.compact_revision) == (True, True, 4)
    put(store, hub, b"a")
    stream.receive(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
    assert client.responses[-1].canceled
    assert not len(hub)


def test_progress_is_sent_once_all_watchers_are_synced() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    client = FakeWatchClient()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create_watch(b"a", start=1))
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    assert len(client.responses) == 1
    hub.catch_up()
    assert [response.watch_id for response in client.responses] == [0, 0, -1]


@pytest.mark.parametrize("start", [-7, 1, 3])
def test_progress_does_not_wait_for_a_compacted_watcher(start: int) -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    for _ in range(5):
        put(store, hub, b"a")
    store.compact(CompactionRequest(revision=4))
    client = FakeWatchClient()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create_watch(b"a", start=start))
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    hub.catch_up()
    assert [response.watch_id for response in client.responses] == [0, 0, -1]


def test_progress_does_not_wait_for_a_cancelled_watcher() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    client = FakeWatchClient(busy=True)
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create_watch(b"a", start=1))
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    stream.receive(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
    assert [response.watch_id for response in client.responses] == [0, 0, -1]


@pytest.mark.parametrize(
    ("start", "compacted", "next_revisions"),
    [(0, None, [3]), (-1, None, [3]), (-7, None, []), (0, 2, [3]), (-1, 2, []), (-7, 2, [])],
)
def test_a_negative_start_revision_counts_as_compacted(
    start: int, compacted: int | None, next_revisions: list[int]
) -> None:
    """As in etcd, -1 is an exception until the first compaction: it then means "from now on"."""
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    if compacted is not None:
        store.compact(CompactionRequest(revision=compacted))
    client = FakeWatchClient()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create_watch(b"a", start=start))
    hub.catch_up()
    put(store, hub, b"a")
    assert [revision for revision, _ in client.changes(0)] == next_revisions
    assert client.responses[-1].canceled == (not next_revisions)


def test_prev_kv_is_the_value_at_the_previous_revision() -> None:
    """It is not what the same Txn wrote. etcd allows Puts beside an open-ended DeleteRange."""
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    client = FakeWatchClient()
    WatchStream(hub, client, 1 << 20).receive(create_watch(b"a", b"\0", prev_kv=True))
    delete = RequestOp(request_delete_range=DeleteRangeRequest(key=b"a", range_end=b"\0"))
    puts = [RequestOp(request_put=PutRequest(key=key, value=b"new")) for key in (b"a", b"b")]
    store.txn(TxnRequest(success=[*puts, delete]))
    hub.publish(store.changes)
    put(store, hub, b"a")
    store.txn(TxnRequest(success=[delete, puts[0]]))
    hub.publish(store.changes)
    events = [decode(Event, data) for response in client.responses for data in response.events]
    before = [event.prev_kv and decode(KeyValue, event.prev_kv).mod_revision for event in events]
    # put a, put b, delete a, delete b; put a; delete a, put a
    assert before == [2, None, 2, None, None, 4, None]


def test_a_closed_stream_leaves_no_watcher() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    stream = WatchStream(hub, FakeWatchClient(), 1 << 20)
    for key, range_end in RANGES:
        stream.receive(create_watch(key, range_end))
        stream.receive(create_watch(key, range_end, start=1))
    assert len(hub) == 2 * len(RANGES)
    stream.close()
    assert not len(hub)


def test_large_responses_are_fragmented_if_the_watch_allows_it() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    for _ in range(5):
        put(store, hub, b"a")
    plain = FakeWatchClient()
    fragmented = FakeWatchClient()
    WatchStream(hub, plain, 40).receive(create_watch(b"a", start=2))
    WatchStream(hub, fragmented, 40).receive(create_watch(b"a", start=2, fragment=True))
    hub.catch_up()
    assert len(plain.responses) == 2
    assert [response.fragment for response in fragmented.responses[1:]] == [True, True, False]
    assert fragmented.changes(0) == plain.changes(0)


def test_the_watcher_index_matches_a_linear_search() -> None:
    rng = random.Random(3)
    index: WatcherIndex[int] = WatcherIndex()
    choices = (*RANGES, (b"a", b"abc"), (b"ab", b"az"), (b"abb", b"abd"), (b"\0a", b"\0"))
    ranges = {number: rng.choice(choices) for number in range(100)}
    for number, (key, range_end) in ranges.items():
        index.add(number, key, range_end)
    for number in rng.sample(sorted(ranges), 40):
        index.remove(number, *ranges.pop(number))
    for key in (*KEYS, b"", b"zz", b"a\0"):
        expected = set()
        for number, watched in ranges.items():
            first, end = bounds(*watched)
            if first <= key and (end is None or key < end):
                expected.add(number)
        assert set(index.watchers_of(key)) == expected


def test_many_watchers_are_notified_in_slices() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    client = FakeWatchClient()
    streams = [WatchStream(hub, client, 1 << 20) for _ in range(3 * RESPONSES_PER_SLICE)]
    for stream in streams:
        stream.receive(create_watch(b"a"))
    client.responses.clear()
    store.put(PutRequest(key=b"a"))
    assert hub.publish(store.changes)
    notified = [len(client.responses)]
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    while hub.catch_up():
        notified.append(len(client.responses))
    assert notified == [0, RESPONSES_PER_SLICE, 2 * RESPONSES_PER_SLICE]
    assert [response.watch_id for response in client.responses] == [0] * len(streams) + [-1]


def test_watches_beyond_the_memory_limit_are_rejected() -> None:
    hub = WatchHub(MvccStore(MemoryRows()).revisions)
    client = FakeWatchClient()
    stream = WatchStream(hub, client, 1 << 20, max_memory=100 << 10)
    for key, range_end, fit in ((b"a", b"", 99), (b"a" * 50_000, b"", 2), (b"a", b"cc", 4)):
        client.responses.clear()
        for _ in range(fit + 1):
            stream.receive(create_watch(key, range_end))
        assert [response.canceled for response in client.responses] == [False] * fit + [True]
        stream.close()
        assert hub.memory_bytes == 0


def catch_up(hub):
    while hub.catch_up():
        pass


def test_a_watch_from_the_compacted_revision_gets_its_deletion():
    store = MvccStore(MemoryRows())
    client = FakeWatchClient()
    store.put(PutRequest(key=b"a"))
    store.put(PutRequest(key=b"a"))
    store.delete_range(DeleteRangeRequest(key=b"a"))
    store.compact(CompactionRequest(revision=4))
    assert not sweep_rows(store.revisions, 100)
    hub = WatchHub(store.revisions)
    WatchStream(hub, client, 1 << 20).receive(create_watch(b"a", start=4))
    catch_up(hub)
    assert client.changes(0) == [(4, b"a")]
    assert decode(Event, client.responses[-1].events[0]).type == EventType.DELETE


def test_progress_never_makes_a_watch_resume_before_its_start():
    store = MvccStore(MemoryRows())
    client = FakeWatchClient()
    hub = WatchHub(store.revisions)
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create_watch(b"a", start=50, progress_notify=True))
    client.responses.clear()
    while store.revisions.revision < 50:
        put(store, hub, b"other")
        stream.notify()
        stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    assert [(item.watch_id, item.header.revision) for item in client.responses] == [
        (-1, 49),
        (0, 50),
        (-1, 50),
    ]


@pytest.mark.parametrize("limit", ["MAX_BUFFERED_ROWS", "MAX_BUFFERED_BYTES"])
@pytest.mark.parametrize(
    "options", [{}, {"prev_kv": True}, {"prev_kv": True, "fragment": True}, {"filters": [0]}]
)
def test_a_streamed_revision_gives_the_same_events_as_a_buffered_one(limit, options, monkeypatch):
    def responses():
        store = MvccStore(MemoryRows())
        client = FakeWatchClient()
        hub = WatchHub(store.revisions)
        stream = WatchStream(hub, client, 1000)
        stream.receive(create_watch(b"010", b"290", **options))
        puts = [PutRequest(key=b"%03d" % number, value=bytes(50)) for number in range(300)]
        for _ in range(2):
            store.txn(TxnRequest(success=[RequestOp(request_put=item) for item in puts]))
            hub.publish(store.changes)
            catch_up(hub)
        store.delete_range(DeleteRangeRequest(key=b"0", range_end=b"3"))
        hub.publish(store.changes)
        catch_up(hub)
        assert not hub.unsynced_count
        return client.responses

    def events(actual):
        return [event for response in actual for event in response.events]

    expected = responses()
    monkeypatch.setattr(delivery, limit, 100)
    actual = responses()
    assert events(actual) == events(expected)
    assert sum(not item.fragment for item in actual) == sum(not item.fragment for item in expected)
    if options.get("fragment"):
        assert max(sum(map(len, item.events)) for item in actual) <= 1000


def test_a_large_write_reads_no_value_for_watchers_while_it_is_applied(monkeypatch):
    rows = MemoryRows()
    store = MvccStore(rows)
    client = FakeWatchClient()
    for number in range(5):
        store.put(PutRequest(key=b"%d" % number, value=bytes(1 << 20)))
    hub = WatchHub(store.revisions)
    WatchStream(hub, client, 1 << 20).receive(create_watch(b"0", b"9", prev_kv=True))
    store.delete_range(DeleteRangeRequest(key=b"0", range_end=b"9"))
    with monkeypatch.context() as patch:
        patch.setattr(rows, "kv", None)
        assert hub.publish(store.changes)
    catch_up(hub)
    assert [len(item.events) for item in client.responses] == [0, 5]
