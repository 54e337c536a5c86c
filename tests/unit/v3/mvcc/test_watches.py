"""Watches: whatever a client does, it gets all events that it asked for, once and in order."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, field

import pytest

from tests.unit.v3.mvcc.outcomes import finished
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.v3.mvcc import watch_hub, watch_stream
from vard_http.v3.mvcc.key_index import bounds
from vard_http.v3.mvcc.keyvalue import key_of
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.watch_hub import WATCHERS_PER_SLICE, WatchHub
from vard_http.v3.mvcc.watch_stream import WatchStream
from vard_http.v3.mvcc.watcher_index import WatcherIndex
from vard_http.v3.pb.messages import (
    CompactionRequest,
    DeleteRangeRequest,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from vard_http.v3.pb.protobuf import decode, encode

KEYS = (b"a", b"ab", b"abc", b"b", b"ba", b"c")
RANGES = ((b"a", b""), (b"a", b"b"), (b"ab", b"ac"), (b"b", b"\0"), (b"\0", b"\0"), (b"aa", b"bb"))


@dataclass
class Client:
    """Takes responses, or lets them wait."""

    busy: bool = False
    responses: list[WatchResponse] = field(default_factory=list)

    def accepts(self, size):
        return not self.busy

    def send_pending(self, response):
        self.send(finished(response))

    def send(self, response: WatchResponse, numbers: Sequence[bytes] = (b"",)) -> None:
        whole = encode(response)
        self.responses += [decode(WatchResponse, whole + number) for number in numbers]

    def changes(self, watch_id: int) -> list[tuple[int, bytes]]:
        """Revision and key of each event."""
        found = []
        for response in self.responses:
            for data in response.events if response.watch_id == watch_id else ():
                event = decode(Event, data)
                assert event.kv is not None
                found.append((decode(KeyValue, event.kv).mod_revision, key_of(event.kv)))
        return found


def create(key: bytes, range_end: bytes = b"", start: int = 0, **more: object) -> WatchRequest:
    request = WatchCreateRequest(key=key, range_end=range_end, start_revision=start)
    for name, value in more.items():
        setattr(request, name, value)
    return WatchRequest(create_request=request)


def put(store: MvccStore, hub: WatchHub, key: bytes) -> None:
    store.put(PutRequest(key=key, value=b"v"))
    hub.publish(store.changes)


@pytest.mark.parametrize("seed", range(40))
def test_every_watcher_gets_its_events_once_and_in_order(seed: int) -> None:
    chance = random.Random(seed)
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    written: list[tuple[int, bytes]] = []
    watching = []
    for _ in range(200):
        if chance.random() < 0.1:
            client = Client()
            stream = WatchStream(hub, client, 1 << 20)
            key, range_end = chance.choice(RANGES)
            start = chance.choice((0, chance.randint(1, store.revisions.revision + 5)))
            watching.append((client, key, range_end, start or store.revisions.revision + 1))
            stream.receive(create(key, range_end, start))
        if chance.random() < 0.3 and watching:
            chance.choice(watching)[0].busy ^= True
        if chance.random() < 0.3:
            hub.catch_up()
        key = chance.choice(KEYS)
        put(store, hub, key)
        written.append((store.revisions.revision, key))
    for client, *_ in watching:
        client.busy = False
    while hub.catch_up():
        pass
    for client, key, range_end, start in watching:
        first, end = bounds(key, range_end)
        expected = [
            (revision, changed)
            for revision, changed in written
            if revision >= start and first <= changed and (end is None or changed < end)
        ]
        assert client.changes(0) == expected


def test_a_watcher_of_what_is_compacted_is_told_where_to_go_on() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    for _ in range(5):
        put(store, hub, b"a")
    store.compact(CompactionRequest(revision=4))
    client = Client()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create(b"a", start=3))
    hub.catch_up()
    created, ended = client.responses
    assert (created.created, ended.canceled, ended.compact_revision) == (True, True, 4)
    put(store, hub, b"a")
    stream.receive(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
    assert client.responses[-1].canceled
    assert not len(hub)


def test_progress_is_told_once_all_watchers_are_in_step() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    client = Client()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create(b"a", start=1))
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    assert len(client.responses) == 1
    hub.catch_up()
    assert [response.watch_id for response in client.responses] == [0, 0, -1]


@pytest.mark.parametrize("start", [-7, 1, 3])
def test_progress_does_not_wait_for_a_watcher_of_what_is_compacted(start: int) -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    for _ in range(5):
        put(store, hub, b"a")
    store.compact(CompactionRequest(revision=4))
    client = Client()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create(b"a", start=start))
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    hub.catch_up()
    assert [response.watch_id for response in client.responses] == [0, 0, -1]


def test_progress_does_not_wait_for_a_cancelled_watcher() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    client = Client(busy=True)
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create(b"a", start=1))
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    stream.receive(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
    assert [response.watch_id for response in client.responses] == [0, 0, -1]


@pytest.mark.parametrize(
    ("start", "compacted", "next_revisions"),
    [(0, None, [3]), (-1, None, [3]), (-7, None, []), (0, 2, [3]), (-1, 2, []), (-7, 2, [])],
)
def test_a_watch_from_a_negative_revision_wants_what_is_gone(
    start: int, compacted: int | None, next_revisions: list[int]
) -> None:
    """As in etcd, where -1 stands for the revision of a compaction before there was one."""
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    if compacted is not None:
        store.compact(CompactionRequest(revision=compacted))
    client = Client()
    stream = WatchStream(hub, client, 1 << 20)
    stream.receive(create(b"a", start=start))
    hub.catch_up()
    put(store, hub, b"a")
    assert [revision for revision, _ in client.changes(0)] == next_revisions
    assert client.responses[-1].canceled == (not next_revisions)


def test_what_was_before_is_what_the_revision_before_had() -> None:
    """Not what the same transaction wrote; etcd takes a deletion without a last key with puts."""
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    put(store, hub, b"a")
    client = Client()
    WatchStream(hub, client, 1 << 20).receive(create(b"a", b"\0", prev_kv=True))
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
    stream = WatchStream(hub, Client(), 1 << 20)
    for key, range_end in RANGES:
        stream.receive(create(key, range_end))
        stream.receive(create(key, range_end, start=1))
    assert len(hub) == 2 * len(RANGES)
    stream.close()
    assert not len(hub)


def test_large_responses_are_divided_for_who_allows_it() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    for _ in range(5):
        put(store, hub, b"a")
    whole, parts = Client(), Client()
    WatchStream(hub, whole, 40).receive(create(b"a", start=2))
    WatchStream(hub, parts, 40).receive(create(b"a", start=2, fragment=True))
    hub.catch_up()
    assert len(whole.responses) == 2
    assert [response.fragment for response in parts.responses[1:]] == [True, True, False]
    assert parts.changes(0) == whole.changes(0)


def test_interests_find_the_same_as_comparing_all() -> None:
    chance = random.Random(3)
    interests: WatcherIndex[int] = WatcherIndex()
    ranges = {number: chance.choice(RANGES) for number in range(100)}
    for number, (key, range_end) in ranges.items():
        interests.add(number, key, range_end)
    for number in chance.sample(sorted(ranges), 40):
        interests.remove(number, *ranges.pop(number))
    for key in (*KEYS, b"", b"zz", b"a\0"):
        expected = {
            number
            for number, one in ranges.items()
            if (span := bounds(*one))[0] <= key and (span[1] is None or key < span[1])
        }
        assert set(interests.watchers_of(key)) == expected


def test_of_very_many_watchers_some_are_told_at_once_and_all_in_the_end() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    client = Client()
    streams = [WatchStream(hub, client, 1 << 20) for _ in range(3 * WATCHERS_PER_SLICE)]
    for stream in streams:
        stream.receive(create(b"a"))
    client.responses.clear()
    store.put(PutRequest(key=b"a"))
    assert hub.publish(store.changes)
    told = [len(client.responses)]
    stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    while hub.catch_up():
        told.append(len(client.responses))
    assert told == [WATCHERS_PER_SLICE, 2 * WATCHERS_PER_SLICE]
    assert [response.watch_id for response in client.responses] == [0] * len(streams) + [-1]


def test_watchers_of_one_stream_that_get_the_same_are_told_together() -> None:
    store = MvccStore(MemoryRows())
    hub = WatchHub(store.revisions)
    client = Client()
    stream = WatchStream(hub, client, 1 << 20)
    for _ in range(3 * WATCHERS_PER_SLICE):
        stream.receive(create(b"a"))
    client.responses.clear()
    store.put(PutRequest(key=b"a"))
    assert not hub.publish(store.changes)
    assert {response.watch_id for response in client.responses} == {*range(3 * WATCHERS_PER_SLICE)}


def test_more_watches_than_there_is_memory_for_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watch_stream, "MAX_WATCHER_MEMORY_BYTES", 100 << 10)
    hub = WatchHub(MvccStore(MemoryRows()).revisions)
    client = Client()
    stream = WatchStream(hub, client, 1 << 20)
    for key, range_end, fit in ((b"a", b"", 99), (b"a" * 50_000, b"", 2), (b"a", b"cc", 4)):
        client.responses.clear()
        for _ in range(fit + 1):
            stream.receive(create(key, range_end))
        assert [response.canceled for response in client.responses] == [False] * fit + [True]
        stream.close()
        assert hub.memory_bytes == 0


def catch_up(hub):
    while hub.catch_up():
        pass


def test_a_watch_from_the_compacted_revision_gets_its_deletion():
    store, client = MvccStore(MemoryRows()), Client()
    store.put(PutRequest(key=b"a"))
    store.put(PutRequest(key=b"a"))
    store.delete_range(DeleteRangeRequest(key=b"a"))
    store.compact(CompactionRequest(revision=4))
    assert not store.revisions.sweep(100)
    WatchStream(hub := WatchHub(store.revisions), client, 1 << 20).receive(create(b"a", start=4))
    catch_up(hub)
    assert client.changes(0) == [(4, b"a")]
    assert decode(Event, client.responses[-1].events[0]).type == EventType.DELETE


def test_no_progress_makes_a_watch_resume_before_its_start():
    store, client = MvccStore(MemoryRows()), Client()
    stream = WatchStream(hub := WatchHub(store.revisions), client, 1 << 20)
    stream.receive(create(b"a", start=50, progress_notify=True))
    client.responses.clear()
    while store.revisions.revision < 50:
        put(store, hub, b"other")
        stream.notify()
        stream.receive(WatchRequest(progress_request=WatchProgressRequest()))
    assert [(one.watch_id, one.header.revision) for one in client.responses] == [
        (-1, 49),
        (0, 50),
        (-1, 50),
    ]


@pytest.mark.parametrize("limit", ["MAX_BUFFERED_ROWS", "MAX_BUFFERED_BYTES"])
@pytest.mark.parametrize(
    "options", [{}, {"prev_kv": True}, {"prev_kv": True, "fragment": True}, {"filters": [0]}]
)
def test_a_large_revision_gives_the_events_of_a_small_one(limit, options, monkeypatch):
    def responses():
        store, client = MvccStore(MemoryRows()), Client()
        stream = WatchStream(hub := WatchHub(store.revisions), client, 1000)
        stream.receive(create(b"010", b"290", **options))
        puts = [PutRequest(key=b"%03d" % number, value=bytes(50)) for number in range(300)]
        for _ in range(2):
            store.txn(TxnRequest(success=[RequestOp(request_put=one) for one in puts]))
            hub.publish(store.changes)
            catch_up(hub)
        store.delete_range(DeleteRangeRequest(key=b"0", range_end=b"3"))
        hub.publish(store.changes)
        catch_up(hub)
        assert not hub.unsynced_count
        return client.responses

    def events(found):
        return [event for response in found for event in response.events]

    expected = responses()
    monkeypatch.setattr(watch_hub, limit, 100)
    found = responses()
    assert events(found) == events(expected)
    assert sum(not one.fragment for one in found) == sum(not one.fragment for one in expected)
    if options.get("fragment"):
        assert max(sum(map(len, one.events)) for one in found) <= 1000


def test_a_large_write_reads_no_value_for_watchers_while_it_is_applied(monkeypatch):
    store, client = MvccStore(rows := MemoryRows()), Client()
    for number in range(5):
        store.put(PutRequest(key=b"%d" % number, value=bytes(1 << 20)))
    WatchStream(hub := WatchHub(store.revisions), client, 1 << 20).receive(
        create(b"0", b"9", prev_kv=True)
    )
    store.delete_range(DeleteRangeRequest(key=b"0", range_end=b"9"))
    with monkeypatch.context() as patch:
        patch.setattr(rows, "kv", None)
        assert hub.publish(store.changes)
    catch_up(hub)
    assert [len(one.events) for one in client.responses] == [0, 5]
