"""Tests the authentication and authorization of v2 requests (v2 contract 13.5, 14.1, 14.5)."""

import asyncio
from base64 import b64encode
from collections.abc import Iterator

import bcrypt
import pytest

from vard_http._api.common.request import Credentials
from vard_http._api.v2.authorizer import KeysAuthorizer
from vard_http._statemachine.v2 import Store
from vard_http._statemachine.v2.auth_json import encode_role, encode_user
from vard_http._statemachine.v2.auth_model import Permissions, Role, User
from vard_http._statemachine.v2.auth_store import ROLES_PATH, USERS_PATH, Accounts


def _basic(name: bytes, password: bytes) -> bytes:
    return b"Basic " + b64encode(b"%b:%b" % (name, password))


USER = User(b"u", bcrypt.hashpw(b"p", bcrypt.gensalt(4)), (b"missing", b"ra"))
ROOT = User(b"root", bcrypt.hashpw(b"rp", bcrypt.gensalt(4)), None)
OPERATOR = User(b"operator", bcrypt.hashpw(b"op", bcrypt.gensalt(4)), (b"root",))

ROLE = Role(b"ra", Permissions((b"/a/*", b"/exact"), (b"/a/x",)))
GUEST = Role(b"guest", Permissions((b"/pub/*", b"/p"), None))
BROKEN = Role(b"broken", Permissions((b"",), (b"",)))

ANONYMOUS = Credentials(b"")
AS_USER = Credentials(_basic(b"u", b"p"))
AS_ROOT = Credentials(_basic(b"root", b"rp"))


@pytest.fixture
def store() -> Store:
    store = Store()
    for user in (USER, ROOT, OPERATOR):
        store.set(b"%b/%b" % (USERS_PATH, user.name), encode_user(user), now=0)
    for role in (ROLE, GUEST, BROKEN):
        store.set(b"%b/%b" % (ROLES_PATH, role.name), encode_role(role), now=0)
    return store


@pytest.fixture
def authorizer(store: Store) -> Iterator[KeysAuthorizer]:
    authorizer = KeysAuthorizer(Accounts(store))
    yield authorizer
    authorizer.passwords.close()


async def _is_allowed(
    authorizer: KeysAuthorizer,
    credentials: Credentials,
    method: bytes,
    key: bytes,
    recursive: bool = False,
) -> bool:
    decision = asyncio.get_running_loop().create_future()
    authorizer.authorize(
        method, key, recursive=recursive, credentials=credentials, on_decision=decision.set_result
    )
    return await decision is not None


@pytest.mark.parametrize(
    ("credentials", "method", "key", "recursive", "allowed"),
    [
        (AS_USER, b"GET", b"/a/x", False, True),
        (AS_USER, b"HEAD", b"/a/x", False, True),
        (AS_USER, b"GET", b"/a", False, False),
        (AS_USER, b"GET", b"/a/", True, True),
        (AS_USER, b"GET", b"/exact", False, True),
        (AS_USER, b"GET", b"/exact", True, False),
        (AS_USER, b"PUT", b"/a/x", False, True),
        (AS_USER, b"POST", b"/a/x", False, True),
        (AS_USER, b"DELETE", b"/a/x", False, True),
        (AS_USER, b"DELETE", b"/a/x", True, False),
        (AS_USER, b"PUT", b"/a/y", False, False),
        (AS_ROOT, b"DELETE", b"", True, True),
        (ANONYMOUS, b"GET", b"/pub/x", False, True),
        (ANONYMOUS, b"GET", b"/p", True, True),
        (ANONYMOUS, b"GET", b"/a/x", False, False),
        (ANONYMOUS, b"PUT", b"/pub/x", False, False),
    ],
)
async def test_access_follows_the_roles_of_the_user_or_the_guest(
    authorizer: KeysAuthorizer,
    credentials: Credentials,
    method: bytes,
    key: bytes,
    recursive: bool,
    allowed: bool,
) -> None:
    assert await _is_allowed(authorizer, credentials, method, key, recursive) == allowed


@pytest.mark.parametrize(
    "authorization",
    [
        _basic(b"u", b"bad"),
        _basic(b"zz", b"p"),
        _basic(b"", b"p"),
        _basic(b"u/", b"p"),
        _basic(b"../roles/guest", b""),
        b"Bearer x",
        b"Basic !!!",
    ],
)
async def test_failed_credentials_do_not_fall_back_to_guest(
    authorizer: KeysAuthorizer, authorization: bytes
) -> None:
    assert not await _is_allowed(authorizer, Credentials(authorization), b"GET", b"/pub/x")
    assert not await authorizer.is_root(Credentials(authorization))


async def test_a_user_does_not_inherit_guest(authorizer: KeysAuthorizer) -> None:
    assert not await _is_allowed(authorizer, AS_USER, b"GET", b"/pub/x")


async def test_without_a_guest_role_anonymous_clients_are_rejected(
    store: Store, authorizer: KeysAuthorizer
) -> None:
    assert await _is_allowed(authorizer, ANONYMOUS, b"GET", b"/pub/x")
    store.delete(b"%b/guest" % ROLES_PATH, now=0)
    assert not await _is_allowed(authorizer, ANONYMOUS, b"GET", b"/pub/x")


async def test_a_role_change_applies_to_the_next_request(
    store: Store, authorizer: KeysAuthorizer
) -> None:
    assert not await _is_allowed(authorizer, AS_USER, b"GET", b"/b")
    changed = Role(b"ra", Permissions((b"/b",), None))
    store.update(b"%b/ra" % ROLES_PATH, encode_role(changed), now=0)
    assert await _is_allowed(authorizer, AS_USER, b"GET", b"/b")


async def test_an_empty_pattern_allows_nothing(store: Store, authorizer: KeysAuthorizer) -> None:
    broken = User(b"u", USER.password, (b"broken",))
    store.update(b"%b/u" % USERS_PATH, encode_user(broken), now=0)
    for key in (b"", b"/", b"/a"):
        assert not await _is_allowed(authorizer, AS_USER, b"GET", key)


@pytest.mark.parametrize(
    ("credentials", "is_root"),
    [
        (AS_ROOT, True),
        (Credentials(_basic(b"operator", b"op")), True),
        (AS_USER, False),
        (ANONYMOUS, False),
        (Credentials(b"", (b"root",)), True),
        (Credentials(b"", (b"u",)), False),
        (Credentials(b"", (b"nobody", b"root")), True),
        (Credentials(b"", (b"nobody",)), False),
        (Credentials(b"", (b"",)), False),
        (Credentials(_basic(b"u", b"p"), (b"root",)), False),
    ],
)
async def test_is_root_depends_on_the_root_role(
    authorizer: KeysAuthorizer, credentials: Credentials, is_root: bool
) -> None:
    assert await authorizer.is_root(credentials) == is_root


@pytest.mark.parametrize(
    ("names", "key", "allowed"),
    [
        ((b"u",), b"/a/x", True),
        ((b"u",), b"/pub/x", False),
        ((b"nobody",), b"/pub/x", True),
        ((b"",), b"/pub/x", True),
    ],
)
async def test_a_certificate_selects_its_user_or_falls_back_to_guest(
    authorizer: KeysAuthorizer, names: tuple[bytes, ...], key: bytes, allowed: bool
) -> None:
    assert await _is_allowed(authorizer, Credentials(b"", names), b"GET", key) == allowed


async def test_a_password_overrides_a_certificate(authorizer: KeysAuthorizer) -> None:
    wrong = Credentials(_basic(b"u", b"bad"), (b"root",))
    assert not await _is_allowed(authorizer, wrong, b"GET", b"/a/x")


async def test_an_unknown_user_costs_as_much_as_a_wrong_password(
    authorizer: KeysAuthorizer, monkeypatch: pytest.MonkeyPatch
) -> None:
    costs: list[bytes] = []

    def checkpw(password: bytes, stored: bytes) -> bool:
        costs.append(stored[:7])
        return False

    monkeypatch.setattr(bcrypt, "checkpw", checkpw)
    for name in (b"u", b"nobody", b"nobody_else"):
        assert not await _is_allowed(authorizer, Credentials(_basic(name, b"bad")), b"GET", b"/a/x")
    assert costs == [USER.password[:7], b"$2a$10$", b"$2a$10$"]
