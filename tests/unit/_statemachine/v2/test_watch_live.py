"""Which watchers get live events (v2 contract 10.1, 10.2, 10.4, 10.6)."""

from collections.abc import Callable
from functools import partial

import pytest

from tests.harness.in_process.v2_store import NOW, EventCollector, store_with, watch
from vard_http._statemachine.v2 import Event, Store

Write = Callable[[Store], Event]


def _set(path: bytes) -> Write:
    return lambda store: store.set(path, b"", now=NOW)


def _delete(path: bytes) -> Write:
    return lambda store: store.delete(path, recursive=True, now=NOW)


# Each row has a name, the existing files, the watched path, whether the watch is recursive, the
# write, and whether its event is delivered.
LIVE: list[tuple[str, list[bytes], bytes, bool, Write, bool]] = [
    ("own key", [], b"/1/a", False, _set(b"/1/a"), True),
    ("own key, recursive", [], b"/1/a", True, _set(b"/1/a"), True),
    ("other key", [], b"/1/a", True, _set(b"/1/b"), False),
    ("sibling with the same beginning", [], b"/1/a", True, _set(b"/1/ab"), False),
    ("child", [], b"/1/a", False, _set(b"/1/a/b"), False),
    ("child, recursive", [], b"/1/a", True, _set(b"/1/a/b"), True),
    ("grandchild, recursive", [], b"/1/a", True, _set(b"/1/a/b/c"), True),
    ("anything, recursive on the root", [], b"/1", True, _set(b"/1/a"), True),
    ("cluster metadata, recursive on the root", [], b"/1", True, _set(b"/0/members"), False),
    ("hidden child, recursive", [], b"/1/a", True, _set(b"/1/a/_x"), False),
    ("below a hidden child, recursive", [], b"/1/a", True, _set(b"/1/a/_x/y"), False),
    ("hidden on the root, recursive", [], b"/1", True, _set(b"/1/_x"), False),
    ("underscore inside a name", [], b"/1/a", True, _set(b"/1/a/x_y"), True),
    ("own hidden key", [], b"/1/_a", False, _set(b"/1/_a"), True),
    ("below own hidden key", [], b"/1/_a", True, _set(b"/1/_a/b"), True),
    ("hidden below own hidden key", [], b"/1/_a", True, _set(b"/1/_a/_b"), False),
    ("ancestor created", [], b"/1/a/b", True, _set(b"/1/a"), False),
    ("ancestor deleted", [b"/1/a/b"], b"/1/a/b", False, _delete(b"/1/a"), True),
    ("ancestor deleted, recursive", [b"/1/a/b/c"], b"/1/a/b", True, _delete(b"/1/a"), True),
    ("ancestor of hidden deleted", [b"/1/a/_b"], b"/1/a/_b", False, _delete(b"/1/a"), True),
    ("missing below the deleted", [b"/1/a/b"], b"/1/a/c", True, _delete(b"/1/a"), False),
    ("missing below a file of it", [b"/1/a/b"], b"/1/a/b/c", True, _delete(b"/1/a"), False),
    ("name that begins like it", [b"/1/a/b", b"/1/ab"], b"/1/ab", True, _delete(b"/1/a"), False),
    ("descendant deleted", [b"/1/a/b"], b"/1/a", False, _delete(b"/1/a/b"), False),
    ("descendant deleted, recursive", [b"/1/a/b"], b"/1/a", True, _delete(b"/1/a/b"), True),
    ("hidden deleted, recursive", [b"/1/a/_b"], b"/1/a", True, _delete(b"/1/a/_b"), False),
]


@pytest.mark.parametrize(
    ("before", "path", "recursive", "write", "delivered"),
    [pytest.param(*row[1:], id=row[0]) for row in LIVE],
)
def test_a_watcher_receives_only_matching_events(
    before: list[bytes], path: bytes, recursive: bool, write: Write, delivered: bool
) -> None:
    store = store_with(*before)
    collector, watcher = watch(store, path, recursive=recursive)
    event = write(store)
    assert collector.events == ([event] if delivered else [])
    assert (watcher.hub is None) is delivered


def test_updating_a_directory_notifies_its_watcher() -> None:
    store = store_with(directories=(b"/1/d",))
    collector, _ = watch(store, b"/1/d")
    store.update(b"/1/d", b"", now=NOW)
    assert collector.received == [("update", b"/1/d")]


def test_one_shot_watchers_on_below_and_above_a_deleted_directory_get_one_event() -> None:
    store = store_with(b"/1/p/q")
    on_it, _ = watch(store, b"/1/p", recursive=True)
    in_it, _ = watch(store, b"/1/p/q")
    above, _ = watch(store, b"/1", recursive=True)
    store.delete(b"/1/p", recursive=True, now=NOW)
    store.set(b"/1/p/q", b"again", now=NOW)
    assert [len(collector.events) for collector in (on_it, in_it, above)] == [1, 1, 1]


REMOVALS: dict[str, Callable[[Store], object]] = {
    "delete": lambda s: s.delete(b"/1/p/k", now=NOW),
    "compareAndDelete": lambda s: s.compare_and_delete(b"/1/p/k", prev_index=1, now=NOW),
    "expire": lambda s: s.delete_expired(NOW),
}


@pytest.mark.parametrize("action", list(REMOVALS))
def test_streams_on_and_above_a_deleted_key_get_the_event_once(action: str) -> None:
    store = Store()
    store.set(b"/1/p/k", b"", expires=NOW, now=NOW)
    on_it, _ = watch(store, b"/1/p/k", stream=True)
    above, _ = watch(store, b"/1/p", recursive=True, stream=True)
    REMOVALS[action](store)
    assert on_it.received == [(action, b"/1/p/k")]
    assert above.received == [(action, b"/1/p/k")]


@pytest.mark.parametrize("recursive", [False, True])
@pytest.mark.parametrize("watched", [b"/1/p", b"/1/p/_q", b"/1/p/_q/k"])
def test_a_stream_on_or_below_a_deleted_directory_gets_the_event_once(
    watched: bytes, recursive: bool
) -> None:
    store = store_with(b"/1/p/_q/k")
    collector, _ = watch(store, watched, recursive=recursive, stream=True)
    store.delete(b"/1/p", recursive=True, now=NOW)
    assert collector.received == [("delete", b"/1/p")]


def test_a_stream_on_a_replaced_file_gets_the_event_once() -> None:
    store = store_with(b"/1/k")
    collector, _ = watch(store, b"/1/k", stream=True)
    store.set(b"/1/k", b"", now=NOW)
    assert collector.received == [("set", b"/1/k")]


def test_a_stream_continues_until_it_is_cancelled() -> None:
    store = Store()
    collector, watcher = watch(store, b"/1/k", stream=True)
    for _ in range(3):
        store.set(b"/1/k", b"", now=NOW)
    watcher.cancel()
    watcher.cancel()
    store.set(b"/1/k", b"", now=NOW)
    assert [event.index for event in collector.events] == [1, 2, 3]
    assert watcher.hub is None


def test_all_watchers_share_one_event() -> None:
    store = Store()
    collectors = [watch(store, b"/1/k")[0] for _ in range(3)]
    event = store.set(b"/1/k", b"v", now=NOW)
    assert all(collector.events[0] is event for collector in collectors)


def test_watchers_of_one_key_are_notified_in_registration_order() -> None:
    store = Store()
    order: list[int] = []

    def remember(number: int, event: Event) -> bool:
        order.append(number)
        return True

    for number in range(5):
        store.watch(b"/1/k", deliver=partial(remember, number))
    store.set(b"/1/k", b"", now=NOW)
    assert order == [0, 1, 2, 3, 4]


def test_a_stream_whose_callback_returns_false_is_dropped() -> None:
    store = Store()
    collector = EventCollector(capacity=2)
    watcher = store.watch(b"/1/k", stream=True, deliver=collector)
    for _ in range(4):
        store.set(b"/1/k", b"", now=NOW)
    collector.capacity = 9
    store.set(b"/1/k", b"", now=NOW)
    assert [event.index for event in collector.events] == [1, 2]
    assert watcher.hub is None


@pytest.mark.parametrize("stream", [False, True])
def test_a_callback_that_raises_is_dropped_without_affecting_others(stream: bool) -> None:
    store = Store()
    failures: list[Exception] = []
    store.on_deliver_error(failures.append)

    def fail(event: Event) -> bool:
        raise OSError("gone")

    broken = store.watch(b"/1/k", stream=stream, deliver=fail)
    collector, _ = watch(store, b"/1/k")
    event = store.set(b"/1/k", b"v", now=NOW)

    assert collector.events == [event]
    assert broken.hub is None
    assert [str(failure) for failure in failures] == ["gone"]
    assert store.index == 1


def test_a_callback_may_cancel_other_watchers_and_watch_again() -> None:
    store = Store()
    again = EventCollector()
    victim_collector = EventCollector()

    def meddle(event: Event) -> bool:
        victim.cancel()
        store.watch(b"/1/k", deliver=again)
        return True

    store.watch(b"/1/k", deliver=meddle)
    victim = store.watch(b"/1/k", deliver=victim_collector)
    store.set(b"/1/k", b"", now=NOW)
    assert victim_collector.events == []
    assert again.events == []
    store.set(b"/1/k", b"", now=NOW)
    assert [event.index for event in again.events] == [2]


def test_a_removed_watcher_releases_its_callback() -> None:
    store = Store()
    _, one_shot = watch(store, b"/1/k")
    _, cancelled = watch(store, b"/1/k")
    _, from_history = watch(store_with(b"/1/k"), b"/1/k", since=1)
    cancelled.cancel()
    store.set(b"/1/k", b"", now=NOW)
    assert [w.deliver for w in (one_shot, cancelled, from_history)] == [None, None, None]
