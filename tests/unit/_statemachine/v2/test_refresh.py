"""Tests of writes with refresh=true (v2 contract 9)."""

from collections.abc import Callable

import pytest

from tests.harness.in_process.v2_store import NOW, SECOND, body_of, watch
from vard_http._statemachine.v2 import Event, Store

LATER = NOW + 60 * SECOND

REFRESHES: dict[str, Callable[[Store], Event]] = {
    "set": lambda s: s.set(b"/1/l", b"", expires=LATER, refresh=True, now=NOW),
    "update": lambda s: s.update(b"/1/l", b"", expires=LATER, refresh=True, now=NOW),
    "compareAndSwap": lambda s: s.compare_and_swap(
        b"/1/l", b"", prev_value=b"mine", expires=LATER, refresh=True, now=NOW
    ),
}
refreshes = pytest.mark.parametrize("action", list(REFRESHES))


def _store() -> Store:
    store = Store()
    store.set(b"/1/l", b"mine", expires=NOW + 5 * SECOND, now=NOW)
    return store


@refreshes
def test_a_refresh_keeps_the_value_and_moves_the_expiry(action: str) -> None:
    body = body_of(REFRESHES[action](_store()))
    assert (body["action"], body["node"]["value"], body["node"]["ttl"]) == (action, "mine", 60)
    assert (body["prevNode"]["value"], body["prevNode"]["ttl"]) == ("mine", 5)
    assert "refresh" not in body


@refreshes
def test_only_the_set_form_changes_created_index(action: str) -> None:
    event = REFRESHES[action](_store())
    assert body_of(event)["node"]["createdIndex"] == (2 if action == "set" else 1)
    assert not event.is_new


@refreshes
def test_a_refresh_increments_the_index_but_notifies_no_watcher(action: str) -> None:
    store = _store()
    live, watcher = watch(store, b"/1/l", stream=True)
    REFRESHES[action](store)
    assert store.index == 2
    assert live.events == []
    assert watcher.hub is not None

    past, _ = watch(store, b"/1/l", since=2)
    assert past.events == []


def test_a_refreshed_key_expires_at_its_new_time_and_notifies_watchers() -> None:
    store = _store()
    REFRESHES["update"](store)
    collector, _ = watch(store, b"/1/l")
    assert store.delete_expired(NOW + 6 * SECOND) == []
    store.delete_expired(LATER)
    assert collector.received == [("expire", b"/1/l")]


def test_update_refreshes_directories() -> None:
    store = Store()
    store.set(b"/1/d", b"", directory=True, expires=NOW + 5 * SECOND, now=NOW)
    event = store.update(b"/1/d", b"", expires=LATER, refresh=True, now=NOW)
    assert body_of(event)["node"] == {
        "key": "/d",
        "dir": True,
        "expiration": "2025-11-24T16:01:00Z",
        "ttl": 60,
        "modifiedIndex": 2,
        "createdIndex": 1,
    }


def test_an_update_without_refresh_empties_the_value() -> None:
    event = _store().update(b"/1/l", b"", expires=LATER, now=NOW)
    assert body_of(event)["node"]["value"] == ""
