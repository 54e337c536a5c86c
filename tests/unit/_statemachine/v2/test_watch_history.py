"""Tests of watches that start at an index in the history (v2 contract 10.3, 10.5)."""

import pytest

from tests.harness.in_process.v2_snapshots import dump, load
from tests.harness.in_process.v2_store import NOW, store_with, watch
from vard_http._statemachine.v2 import Store, StoreError, event_history


def test_the_first_match_in_the_history_is_delivered_immediately() -> None:
    store = store_with(b"/1/a", b"/1/b", b"/1/a", b"/1/a")
    collector, watcher = watch(store, b"/1/a", since=2)
    assert [event.index for event in collector.events] == [3]
    assert watcher.hub is None


def test_without_a_match_the_watch_waits() -> None:
    store = store_with(b"/1/a", b"/1/b")
    collector, watcher = watch(store, b"/1/a", since=2)
    assert watcher.hub is not None
    store.set(b"/1/a", b"", now=NOW)
    assert [event.index for event in collector.events] == [3]


def test_a_watch_from_a_future_index_ignores_earlier_events() -> None:
    store = store_with(b"/1/a")
    collector, _ = watch(store, b"/1/a", since=4)
    for _ in range(4):
        store.set(b"/1/a", b"", now=NOW)
    assert [event.index for event in collector.events] == [4]


def test_a_watch_from_index_one_on_an_empty_store_gets_the_first_event() -> None:
    store = Store()
    collector, _ = watch(store, b"/1/a", since=1)
    store.set(b"/1/a", b"", now=NOW)
    assert [event.index for event in collector.events] == [1]


def test_index_zero_watches_from_now_on() -> None:
    store = store_with(b"/1/a")
    collector, _ = watch(store, b"/1/a", since=0)
    assert collector.events == []


def test_recursive_matches_below_and_hidden_names_too() -> None:
    store = store_with(b"/1/hx", b"/1/h/_x/y")
    collector, _ = watch(store, b"/1/h", recursive=True, since=1)
    assert collector.received == [("set", b"/1/h/_x/y")]


def test_recursive_on_the_root_skips_cluster_metadata() -> None:
    store = store_with(b"/0/members/1", b"/1/a")
    collector, _ = watch(store, b"/1", recursive=True, since=1)
    assert collector.received == [("set", b"/1/a")]


@pytest.mark.parametrize("path", [b"/1/p", b"/1/p/q", b"/1/p/none"])
def test_the_removal_of_a_directory_matches_any_path_in_it(path: bytes) -> None:
    store = store_with(b"/1/p/q")
    store.delete(b"/1/p", recursive=True, now=NOW)
    collector, _ = watch(store, path, since=2)
    assert collector.received == [("delete", b"/1/p")]


@pytest.mark.parametrize("path", [b"/1/px", b"/1/px/y"])
def test_the_removal_of_a_directory_does_not_match_a_longer_name(path: bytes) -> None:
    store = store_with(b"/1/p/q")
    store.delete(b"/1/p", recursive=True, now=NOW)
    collector, _ = watch(store, path, since=2)
    assert collector.received == []


def test_the_expiry_of_a_directory_matches_like_its_deletion() -> None:
    store = Store()
    store.set(b"/1/p", b"", directory=True, expires=NOW, now=NOW)
    store.delete_expired(NOW)
    collector, _ = watch(store, b"/1/p/x", since=2)
    assert collector.received == [("expire", b"/1/p")]


def test_the_removal_of_a_file_matches_only_itself() -> None:
    store = store_with(b"/1/p")
    store.delete(b"/1/p", now=NOW)
    collector, watcher = watch(store, b"/1/px", since=2)
    assert collector.events == []
    assert watcher.hub is not None


def test_a_stream_served_from_the_history_gets_no_further_events() -> None:
    store = store_with(b"/1/a", b"/1/a")
    collector, _ = watch(store, b"/1/a", stream=True, since=1)
    store.set(b"/1/a", b"", now=NOW)
    assert [event.index for event in collector.events] == [1]


def test_a_stream_without_a_match_in_history_streams() -> None:
    store = store_with(b"/1/b")
    collector, _ = watch(store, b"/1/a", stream=True, since=1)
    store.set(b"/1/a", b"", now=NOW)
    store.set(b"/1/a", b"", now=NOW)
    assert [event.index for event in collector.events] == [2, 3]


def _store_at(index: int) -> Store:
    store = Store()
    for number in range(index):
        store.set(b"/1/%d" % number, b"", now=NOW)
    return store


@pytest.mark.parametrize(
    ("index", "oldest"), [(999, 1), (1000, 1), (1001, 2), (1003, 4), (2500, 1501)]
)
def test_history_holds_the_last_thousand_events(index: int, oldest: int) -> None:
    store = _store_at(index)
    collector, _ = watch(store, b"/1", recursive=True, since=oldest)
    assert [event.index for event in collector.events] == [oldest]
    if oldest > 1:
        with pytest.raises(StoreError) as raised:
            watch(store, b"/1/any", since=oldest - 1)
        assert (raised.value.code, raised.value.index) == (401, index)
        assert raised.value.cause == (
            b"the requested history has been cleared [%d/%d]" % (oldest, oldest - 1)
        )


def test_a_rejected_watch_is_not_registered() -> None:
    store = _store_at(1001)
    with pytest.raises(StoreError):
        watch(store, b"/1/0", since=1)
    assert b'"watchers":0' in store.stats_json()


def test_large_events_shorten_the_history_equally_after_a_restore(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(event_history, "MAX_HISTORY_BYTES", 10_000)
    store = Store()
    for _ in range(30):
        store.set(b"/1/a", b"v" * 1000, now=NOW)
    # Each event holds the old and the new value, so four of them fit.
    assert store.history.start_index == 27
    assert store.history.size <= 10_000
    with pytest.raises(StoreError) as raised:
        watch(store, b"/1/a", since=26)
    assert (raised.value.code, raised.value.cause) == (
        401,
        b"the requested history has been cleared [27/26]",
    )
    restored = load(dump(store))
    for replica in (store, restored):
        replica.set(b"/1/a", b"v" * 3000, now=NOW)
    assert restored.history.start_index == store.history.start_index == 29
    assert restored.history.size == store.history.size


def test_the_latest_event_is_retained_regardless_of_its_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(event_history, "MAX_HISTORY_BYTES", 10)
    store = store_with(b"/1/a", b"/1/b")
    collector, _ = watch(store, b"/1/b", since=2)
    assert [event.index for event in collector.events] == [2]
