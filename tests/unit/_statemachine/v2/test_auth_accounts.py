"""How Accounts reads and caches the users and roles in the store."""

import json

import pytest

from tests.harness.in_process.v2_snapshots import dump
from vard_http._statemachine.v2 import Store
from vard_http._statemachine.v2.auth_json import encode_role, encode_user
from vard_http._statemachine.v2.auth_model import Permissions, Role, User
from vard_http._statemachine.v2.auth_store import (
    ENABLED_PATH,
    ROLES_PATH,
    USERS_PATH,
    Accounts,
)


def _store(*, users: tuple[User, ...] = (), roles: tuple[Role, ...] = ()) -> Store:
    store = Store()
    for user in users:
        store.set(b"%b/%b" % (USERS_PATH, user.name), encode_user(user), now=0)
    for role in roles:
        store.set(b"%b/%b" % (ROLES_PATH, role.name), encode_role(role), now=0)
    return store


def _counted(store: Store) -> tuple[int, int]:
    counters = json.loads(store.stats_json())
    return counters["getsSuccess"], counters["getsFail"]


def test_a_new_store_has_no_users_and_only_the_root_role() -> None:
    accounts = Accounts(Store())
    assert not accounts.enabled
    assert accounts.user(b"root") is None
    assert accounts.role(b"guest") is None
    assert accounts.user_names() == []
    assert accounts.role_names() == [b"root"]


@pytest.mark.parametrize(("value", "enabled"), [(b"true", True), (b"false", False), (b"", False)])
def test_the_enabled_flag_is_read(value: bytes, enabled: bool) -> None:
    store = Store()
    store.set(ENABLED_PATH, value, now=0)
    assert Accounts(store).enabled == enabled


def test_users_and_roles_are_found_and_listed_without_hidden_ones() -> None:
    user = User(b"u", b"hash", (b"r",))
    hidden = User(b"_h", b"hash")
    role = Role(b"r", Permissions((b"/a",), None))
    accounts = Accounts(_store(users=(user, hidden), roles=(role, Role(b"a"), Role(b"z"))))
    assert accounts.user(b"u") == user
    assert accounts.user(b"_h") == hidden
    assert accounts.role(b"r") == role
    assert accounts.user_names() == [b"u"]
    assert accounts.role_names() == [b"a", b"r", b"root", b"z"]


def test_root_has_role_root_although_it_is_not_stored() -> None:
    accounts = Accounts(_store(users=(User(b"root", b"hash", ()),)))
    assert accounts.user(b"root") == User(b"root", b"hash", (b"root",))


def test_a_parsed_user_is_cached_until_its_node_is_replaced() -> None:
    store = _store(users=(User(b"u", b"old"),))
    accounts = Accounts(store)
    first = accounts.user(b"u")
    assert accounts.user(b"u") is first
    store.update(b"%b/u" % USERS_PATH, encode_user(User(b"u", b"new")), now=0)
    assert accounts.user(b"u") == User(b"u", b"new")
    store.delete(b"%b/u" % USERS_PATH, now=0)
    assert accounts.user(b"u") is None


def test_restoring_a_snapshot_invalidates_the_cache() -> None:
    store = _store(users=(User(b"u", b"old"), User(b"v", b"hash")))
    accounts = Accounts(store)
    assert accounts.user(b"u") is not None
    assert accounts.user(b"v") is not None
    store.restore(dump(_store(users=(User(b"u", b"new"),))))
    assert accounts.user(b"u") == User(b"u", b"new")
    assert accounts.user(b"v") is None


@pytest.mark.parametrize("name", [b"", b"u/", b"../roles/r", b"x/y"])
def test_names_are_not_interpreted_as_paths(name: bytes) -> None:
    accounts = Accounts(_store(users=(User(b"u", b"hash"),), roles=(Role(b"r"),)))
    assert accounts.user(name) is None
    assert accounts.role(name) is None


@pytest.mark.parametrize("value", [b"", b"x", b"[]", b'{"user":1}'])
def test_a_malformed_user_is_not_found(value: bytes) -> None:
    store = Store()
    store.set(b"%b/u" % USERS_PATH, value, now=0)
    assert Accounts(store).user(b"u") is None


def test_each_lookup_counts_as_a_get_except_for_the_root_role() -> None:
    store = _store(users=(User(b"u", b"hash"),))
    accounts = Accounts(store)
    accounts.user(b"u")
    accounts.user(b"u")
    accounts.user(b"x")
    accounts.role(b"x")
    accounts.role(b"root")
    assert _counted(store) == (2, 2)
