"""Mutants that break the v2 store, its watchers, and the sessions of vard clients."""

from typing import Any

import pytest

from vard_http._statemachine.v2 import Event, Store
from vard_http._statemachine.v2 import event_history as history_module
from vard_http._statemachine.v2.event_history import EventHistory
from vard_http._statemachine.v2.keyspace import Keyspace
from vard_http._statemachine.v2.tree import Directory, Tree
from vard_http._statemachine.v2.ttl import TTLIndex
from vard_http._statemachine.v2.watch import Watcher, WatcherHub
from vard_http._statemachine.vard_sessions import (
    ClientCache,
    ClientEntry,
    ClientRequest,
    handle,
)


def find_events_after_the_index_only(patch: pytest.MonkeyPatch) -> None:
    """A watch from an index misses the event at that index."""
    original = EventHistory.scan

    def scan(
        history: EventHistory, path: bytes, recursive: bool, since: int, index: int
    ) -> Event | None:
        return original(history, path, recursive, since + 1, index)

    patch.setattr(EventHistory, "scan", scan)


def keep_no_history_in_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A restored store loses its event history."""
    original = Store.adopt

    def adopt(store: Store, content: object) -> None:
        original(store, content)  # type: ignore[arg-type]
        store.history = EventHistory()

    patch.setattr(Store, "adopt", adopt)


def skip_watchers_after_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """Watchers miss the events that an installed snapshot skips over."""
    patch.setattr(WatcherHub, "notify_missed", lambda hub, event: None)


def forget_events_early(patch: pytest.MonkeyPatch) -> None:
    """The history has fewer than a thousand events."""
    patch.setattr(history_module, "MAX_HISTORY_EVENTS", 900)


def notify_one_shot_watchers_again(patch: pytest.MonkeyPatch) -> None:
    """A one-shot watcher also receives the next event."""
    original = WatcherHub.remove

    def remove(hub: WatcherHub, watcher: Watcher) -> None:
        if watcher.stream:
            original(hub, watcher)

    patch.setattr(WatcherHub, "remove", remove)


def notify_watchers_of_refreshes(patch: pytest.MonkeyPatch) -> None:
    """A TTL refresh notifies watchers."""

    def publish(store: Store, event: Event, _: object = None) -> Event:
        store.history.add(event)
        store._hub.notify(event)
        return event

    patch.setattr(Store, "_publish", publish)


def use_an_index_for_a_rejection(patch: pytest.MonkeyPatch) -> None:
    """A compare-and-swap that fails moves the index."""
    original = Keyspace.compare_and_swap

    def compare_and_swap(keys: Keyspace, *arguments: Any, **named: Any) -> Event:
        keys.index += 1
        event = original(keys, *arguments, **named)
        keys.index -= 1
        return event

    patch.setattr(Keyspace, "compare_and_swap", compare_and_swap)


def swap_without_comparing(patch: pytest.MonkeyPatch) -> None:
    """A compare-and-swap compares the index but not the value."""
    original = Keyspace.compare_and_swap

    def compare_and_swap(
        keys: Keyspace, path: bytes, value: bytes, prev_value: Any = b"", *rest: Any, **named: Any
    ) -> Event:
        return original(keys, path, value, b"", *rest, **named)

    patch.setattr(Keyspace, "compare_and_swap", compare_and_swap)


def expire_what_is_not_due(patch: pytest.MonkeyPatch) -> None:
    """Keys expire a second early."""
    original = TTLIndex.pop_due

    def pop_due(index: TTLIndex, cutoff: int) -> bytes | None:
        return original(index, cutoff + 1_000_000_000)

    patch.setattr(TTLIndex, "pop_due", pop_due)


def expire_ties_in_order_of_writing(patch: pytest.MonkeyPatch) -> None:
    """Keys with the same expiry time expire in the order in which they were written."""

    def pop_due(index: TTLIndex, cutoff: int) -> bytes | None:
        due = [(expires, n) for n, expires in enumerate(index.expires.values())]
        if not due or min(due)[0] > cutoff:
            return None
        path = list(index.expires)[min(due)[1]]
        del index.expires[path]
        return path

    patch.setattr(TTLIndex, "pop_due", pop_due)


def dump_concurrent_writes(patch: pytest.MonkeyPatch) -> None:
    """A snapshot in progress includes later writes to the tree."""

    def freeze(tree: Tree) -> Directory:
        return tree.root

    patch.setattr(Tree, "freeze", freeze)


def execute_duplicate_requests(patch: pytest.MonkeyPatch) -> None:
    """A duplicate request from a vard client is executed twice."""

    def apply(cache: ClientCache, store: Store, request: ClientRequest) -> None:
        cache.save(ClientEntry(request.client, request.number, handle(store, request)))

    patch.setattr(ClientCache, "apply", apply)


def keep_no_clients_in_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A restored store loses its cached responses to vard clients."""
    patch.setattr(ClientCache, "restored", lambda entries: ClientCache())


def keep_counting_evicted_clients(patch: pytest.MonkeyPatch) -> None:
    """The vard client cache still counts the size of evicted entries."""
    patch.setattr(
        ClientCache, "_forget", lambda cache, client: cache._last.pop(client, None) and None
    )
