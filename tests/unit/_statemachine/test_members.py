"""How members are stored, and which v2 indexes that uses (v2 contract 3)."""

import pytest

from vard_http._statemachine import ChangeContext, encode_change_context, members
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.v2 import Store
from vard_http.raft import Change, Operation


def context(*peer_urls: str) -> bytes:
    return encode_change_context(ChangeContext(peer_urls))


def store_with_member() -> Store:
    store = Store()
    members.apply_change(store, Change("learn", 0xABC, context("http://a:1")))
    return store


@pytest.mark.parametrize(
    ("change", "cost"),
    [
        (Change("learn", 0xDEF, context("http://b:1")), 1),
        (Change("add", 0xABC), 0),
        (Change("update", 0xABC, context("http://c:1")), 1),
        (Change("remove", 0xABC, context()), 2),
    ],
)
def test_each_change_uses_as_many_indexes_as_in_etcd(change: Change, cost: int) -> None:
    store = store_with_member()
    before = store.index
    members.apply_change(store, change)
    assert store.index - before == cost


@pytest.mark.parametrize("operation", ["learn", "update", "remove"])
def test_every_membership_change_increases_changed_at(operation: Operation) -> None:
    store = store_with_member()
    before = read_cluster(store).changed_at
    member = 0xDEF if operation == "learn" else 0xABC
    members.apply_change(store, Change(operation, member, context("http://b:1")))
    assert read_cluster(store).changed_at > before


def test_the_id_of_a_removed_member_is_recorded() -> None:
    store = store_with_member()
    members.apply_change(store, Change("remove", 0xABC, context()))
    cluster = read_cluster(store)
    assert not cluster.members
    assert cluster.removed == {0xABC}


def test_an_update_replaces_the_peer_urls() -> None:
    store = store_with_member()
    members.apply_change(store, Change("update", 0xABC, context("http://c:1", "http://d:1")))
    assert read_cluster(store).members[0xABC].peer_urls == ("http://c:1", "http://d:1")
