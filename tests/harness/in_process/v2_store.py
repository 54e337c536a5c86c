"""Helpers for the store's tests: a fixed time, shortcuts and random commands."""

import json
from collections.abc import Sequence
from typing import Any

from hypothesis import strategies as st

from vard_http._statemachine.v2 import (
    Command,
    CompareAndDelete,
    CompareAndSwap,
    Create,
    Delete,
    Event,
    QuorumGet,
    Set,
    Store,
    StoreError,
    Sync,
    Update,
    Watcher,
    apply,
)

SECOND = 1_000_000_000  # in nanoseconds
NOW = 1_764_000_000 * SECOND
"""This is 2025-11-24T16:00:00Z."""


def store_with(*files: bytes, directories: tuple[bytes, ...] = ()) -> Store:
    """Returns a store in which each file was set to `v`, and then each directory was created."""
    store = Store()
    for path in files:
        store.set(path, b"v", now=NOW)
    for path in directories:
        store.set(path, b"", directory=True, now=NOW)
    return store


def body_of(event: Event) -> dict[str, Any]:
    """Returns the parsed JSON body of an event."""
    body: dict[str, Any] = json.loads(event.to_json())
    return body


def keys(event: Event) -> list[str]:
    """Returns the keys of all nodes in a listing, in order and without the listed directory."""

    def below(node: dict[str, Any]) -> list[str]:
        return [key for child in node.get("nodes", []) for key in (child["key"], *below(child))]

    return below(body_of(event)["node"])


class EventCollector:
    """A watcher callback that records up to `capacity` events."""

    def __init__(self, capacity: int = 1_000_000) -> None:
        self.events: list[Event] = []
        self.capacity = capacity

    def __call__(self, events: Sequence[Event]) -> bool:
        room = self.capacity - len(self.events)
        self.events += events[:room]
        return len(events) <= room

    @property
    def received(self) -> list[tuple[str, bytes]]:
        return [(event.action, event.path) for event in self.events]


def watch(
    store: Store, path: bytes, *, recursive: bool = False, stream: bool = False, since: int = 0
) -> tuple[EventCollector, Watcher]:
    """Starts a watch and returns its collector and the watcher."""
    collector = EventCollector()
    watcher = store.watch(path, recursive=recursive, stream=stream, since=since, deliver=collector)
    return collector, watcher


def run(store: Store, commands: list[Command]) -> None:
    """Applies commands and ignores those that the store rejects."""
    for command in commands:
        try:
            apply(store, command)
        except StoreError:
            continue


def swept(store: Store) -> Store:
    """Finishes the cleanup of deleted directories and returns `store`."""
    while store.sweep():
        pass
    return store


_times = st.integers(NOW, NOW + 10 * SECOND)
_paths = st.lists(st.sampled_from([b"a", b"b", b"_h", b"\xff"]), min_size=1, max_size=3).map(
    lambda names: b"/1/" + b"/".join(names)
)
_values = st.binary(max_size=4)
_expiries = st.none() | _times
_flags = st.booleans()
_indexes = st.integers(0, 20)

commands: st.SearchStrategy[Command] = st.one_of(
    st.builds(Set, _times, _paths, _values, _flags, _expiries, _flags),
    st.builds(Create, _times, _paths, _values, _flags, _flags, _expiries),
    st.builds(Update, _times, _paths, st.just(b"") | _values, _expiries, _flags),
    st.builds(
        CompareAndSwap, _times, _paths, _values, st.none() | _values, _indexes, _expiries, _flags
    ),
    st.builds(Delete, _times, _paths, _flags, _flags),
    st.builds(CompareAndDelete, _times, _paths, st.none() | _values, _indexes),
    st.builds(QuorumGet, _times, _paths, _flags, _flags),
    st.builds(Sync, _times),
)
"""Generates commands of all kinds on a few paths that often conflict."""
