"""Checks that neither many watchers nor the disk hold up applying, or other watchers."""

import random

import pytest

from tests.harness.in_process.v3_rows import ColdRows
from tests.harness.in_process.v3_store import FakeWatchClient, create_watch
from tests.harness.tiers import first_in_smoke
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.keys.readers import Fetch
from vard_http._statemachine.mvcc.keys.sweeping import sweep_rows
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.mvcc.watch import catch_up, delivery
from vard_http._statemachine.mvcc.watch.delivery import RESPONSES_PER_SLICE
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http._statemachine.mvcc.watch.watch_stream import WatchStream

PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest())


class Member:
    """Has a store without cached rows, whose writes all belong to one log entry."""

    def __init__(self):
        self.rows = ColdRows()
        self.store = MvccStore(self.rows)
        self.hub = WatchHub(self.store.revisions)

    def watch(self, key, count=1, **options):
        stream = WatchStream(self.hub, FakeWatchClient(), 100)
        for _ in range(count):
            stream.receive(create_watch(key, **options))
        stream.client.responses.clear()
        return stream

    def put(self, *keys, times=1):
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=key)) for key in keys]
        for _ in range(times):
            self.store.txn(pb.TxnRequest(success=puts))
            self.hub.publish(self.store.changes)

    def catch_up(self):
        while self.hub.catch_up():
            pass


@pytest.fixture
def member():
    return Member()


def event_counts(stream):
    return [len(response.events) for response in stream.client.responses]


@pytest.mark.parametrize(("stream_count", "watch_count"), [(1, 300), (300, 1)])
def test_many_watchers_get_a_response_for_each_revision_in_short_slices(
    member, stream_count, watch_count
):
    streams = [member.watch(b"a", watch_count) for _ in range(stream_count)]
    member.put(b"a", times=50)
    assert member.hub.events == 0
    member.hub.catch_up()
    assert member.hub.events == 50 * RESPONSES_PER_SLICE
    member.catch_up()
    assert [count for stream in streams for count in event_counts(stream)] == [1] * 50 * 300


@pytest.mark.parametrize(("stream_count", "watch_count"), [(1, 300), (300, 1)])
def test_a_slice_has_few_responses_for_clients_that_get_each_in_its_own_write(
    member, stream_count, watch_count
):
    streams = [member.watch(b"a", watch_count) for _ in range(stream_count)]
    for stream in streams:
        stream.client.joins_responses = False
    member.put(b"a", times=50)
    member.hub.catch_up()
    assert 0 < member.hub.events <= 9 * RESPONSES_PER_SLICE
    member.catch_up()
    assert [count for stream in streams for count in event_counts(stream)] == [1] * 50 * 300


@pytest.mark.parametrize("joins_responses", [False, True])
@pytest.mark.parametrize("key_bytes", [300, 1000, 4000])
def test_a_window_queues_little_for_a_client_that_stops_reading(member, key_bytes, joins_responses):
    key = b"a" * key_bytes
    stream = member.watch(key, 300)
    client = stream.client
    client.joins_responses = joins_responses
    client.accepts = lambda _: not client.responses
    member.put(key, times=100)
    member.hub.catch_up()
    assert 0 < len(client.responses) * key_bytes <= 640 << 10


def test_only_a_watcher_that_lags_far_gets_revisions_together(member, monkeypatch):
    monkeypatch.setattr(catch_up, "MAX_LAG_REVISIONS", 20)
    streams = [member.watch(b"a") for _ in range(300)]
    for times in (50, 20):
        member.put(b"a", times=times)
        member.catch_up()
    assert all(event_counts(stream) == [50] + [1] * 20 for stream in streams)


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
def test_a_watcher_that_is_up_to_date_cannot_tell_whether_it_was_postponed(
    member, seed, monkeypatch
):
    """The budget, previous values on the disk and large revisions all postpone watchers."""
    rng = random.Random(seed)
    monkeypatch.setattr(delivery, "MAX_BUFFERED_ROWS", rng.choice((2, 1000)))
    keys = (b"a", b"b", b"c")
    watched = {}
    for _ in range(8):
        key = rng.choice(keys)
        count = rng.choice((1, 3, 150))
        stream = member.watch(key, count, prev_kv=rng.random() < 0.5)
        stream.client.joins_responses = rng.random() < 0.5
        watched[stream] = key, count
    revisions = {key: [] for key in keys}
    for _ in range(40):
        written = rng.sample(keys, rng.randint(1, 3))
        member.put(*written)
        for key in written:
            revisions[key].append(member.store.revisions.revision)
        if rng.random() < 0.2:
            member.hub.catch_up()
    member.catch_up()
    for stream, (key, count) in watched.items():
        received = [[] for _ in range(count)]
        for response in stream.client.responses:
            received[response.watch_id].append((response.header.revision, len(response.events)))
        assert received == [[(revision, 1) for revision in revisions[key]]] * count


def test_the_writes_of_an_entry_share_a_budget_that_spares_other_keys(member):
    member.watch(b"a", RESPONSES_PER_SLICE)
    other = member.watch(b"b")
    member.put(b"a", times=50)
    assert member.hub.events == RESPONSES_PER_SLICE
    member.put(b"b", times=200)
    assert event_counts(other) == [1] * 200


def test_a_recent_watcher_does_not_wait_for_the_backlog_of_others(member, monkeypatch):
    monkeypatch.setattr(delivery, "MAX_BUFFERED_ROWS", 2)
    member.watch(b"a", 1100)
    member.put(b"a", times=50)
    member.put(b"b")
    other = member.watch(b"b", start=member.store.revisions.revision)
    member.hub.catch_up()
    member.hub.catch_up()
    assert event_counts(other) == [1]


@pytest.mark.parametrize(("count", "prev_kv"), [(1, True), (200, False)])
@pytest.mark.parametrize("shares_group", [False, True])
def test_a_current_watcher_does_not_wait_for_replays(
    member, count, prev_kv, shares_group, monkeypatch
):
    monkeypatch.setattr(delivery, "MAX_BUFFERED_ROWS", 2)
    member.put(b"a", times=500)
    current = member.watch(b"a", count, prev_kv=prev_kv)
    for start in range(1, 300):
        member.watch(b"a" if shares_group else b"%d" % start, start=start, prev_kv=prev_kv)
    member.put(b"a")
    for _ in range(3):
        member.hub.catch_up()
    assert event_counts(current) == [1] * count


@pytest.mark.ci
def test_a_replay_catches_up_beside_writes_and_current_watchers(member, monkeypatch):
    monkeypatch.setattr(delivery, "MAX_BUFFERED_ROWS", 20)
    monkeypatch.setattr(catch_up, "MAX_LAG_REVISIONS", 20)
    member.put(b"a", times=50)
    member.put(b"b")
    member.watch(b"a", 200)
    replay = member.watch(b"b", start=1)
    for _ in range(60):
        member.put(b"a", times=5)
        member.hub.catch_up()
    assert replay.unsynced_count == 0


def test_only_a_slice_without_current_watchers_counts_as_a_replay(member):
    member.put(b"a", times=50)
    member.watch(b"a", 200)
    member.watch(b"b", start=1)
    member.put(b"a")
    replayed = []
    for _ in range(3):
        member.hub.catch_up()
        replayed.append(member.hub.has_replayed)
    assert replayed == [False, False, True]


def test_an_uncached_prev_kv_is_fetched_and_delays_no_other_watcher(member, monkeypatch):
    member.put(b"a")
    (first,) = member.rows.kvs([1])
    monkeypatch.setattr(member.rows, "kv", None)
    monkeypatch.setattr(member.rows, "kvs", None)
    stream = member.watch(b"a", prev_kv=True)
    member.put(b"a")
    other = member.watch(b"a", start=3)
    assert member.hub.catch_up()
    assert (event_counts(stream), event_counts(other)) == ([], [1])
    assert member.hub.pause.numbers == [1]
    member.hub.pause.kvs = [first]
    member.catch_up()
    assert decode(pb.Event, stream.client.responses[0].events[0]).prev_kv == first


def test_a_watcher_is_cancelled_if_its_prev_kv_is_dropped_before_the_fetch(member):
    stream = member.watch(b"a", prev_kv=True)
    member.put(b"a", times=3)
    member.hub.catch_up()
    assert isinstance(member.hub.pause, Fetch)
    member.store.compact(pb.CompactionRequest(revision=4))
    sweep_rows(member.store.revisions, 100)
    member.catch_up()
    assert [response.compact_revision for response in stream.client.responses] == [0, 4]


def test_progress_is_sent_although_every_write_has_an_uncached_prev_kv(member):
    stream = member.watch(b"a", prev_kv=True)
    member.put(b"a", times=2)
    member.hub.catch_up()
    stream.receive(PROGRESS)
    for _ in range(2):
        member.put(b"a")
        member.hub.catch_up()
    assert stream.client.responses[-1].watch_id == -1


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
def test_tiny_slices_keep_events_and_progress_in_order(member, seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(delivery, "MAX_BUFFERED_ROWS", rng.choice((1, 3, 50)))
    monkeypatch.setattr(catch_up, "MAX_BUFFERED_BYTES", rng.choice((1, 1000)))
    monkeypatch.setattr(catch_up, "RESPONSES_PER_SLICE", rng.choice((1, 4)))
    monkeypatch.setattr(catch_up, "WATCHERS_PER_SLICE", rng.choice((1, 20)))
    revisions = member.store.revisions
    written = []
    watching = {}
    for step in range(60):
        if step % 6 == 0:
            key = rng.choice((b"a", b"b"))
            start = rng.randint(1, revisions.revision + 5)
            options = {name: rng.random() < 0.5 for name in ("prev_kv", "fragment")}
            watching[member.watch(key, 2, start=start, **options)] = (key, start)
        stream = rng.choice(list(watching))
        stream.client.busy = rng.random() < 0.3
        stream.resume()
        if rng.random() < 0.2:
            stream.receive(PROGRESS)
        if rng.random() < 0.1:
            stream.receive(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=0)))
        for _ in range(rng.randrange(4)):
            member.hub.catch_up()
        member.hub.spare_responses = rng.randrange(4)
        keys = rng.sample((b"a", b"b", b"c"), rng.randint(1, 2))
        member.put(*keys)
        written += [(revisions.revision, key) for key in keys]
    for stream in watching:
        stream.client.busy = False
        stream.resume()
    member.catch_up()
    for stream, (key, start) in watching.items():
        expected = [change for change in written if change[0] >= start and change[1] == key]
        assert stream.client.changes(1) == expected
        assert not stream.unsynced_count
        assert not stream.awaits_progress
        responses = stream.client.responses
        for position, response in enumerate(responses):
            if response.watch_id == -1:
                later = FakeWatchClient(responses=responses[position:]).changes(1)
                assert all(revision > response.header.revision for revision, _ in later)


@pytest.mark.parametrize(("count", "prev_kv"), [(1, True), (300, False)])
@pytest.mark.parametrize("slices_between", [0, 1])
def test_a_compaction_spares_watchers_that_the_member_has_postponed(count, prev_kv, slices_between):
    applier = V3Applier(ColdRows())
    stream = WatchStream(applier.hub, FakeWatchClient(), 100)
    for _ in range(count):
        stream.receive(create_watch(b"a", prev_kv=prev_kv))
    for index in range(1, 5):
        applier.apply(index, KIND_V3, encode_command(pb.PutRequest(key=b"a"), 0, ""))
    for _ in range(slices_between):
        applier.catch_up()
    applier.apply(5, KIND_V3, encode_command(pb.CompactionRequest(revision=5), 0, ""))
    while applier.catch_up():
        pass
    assert sum(event_counts(stream)) == 4 * count
    assert not any(response.canceled for response in stream.client.responses)
