"""Tests the cache and the fair queue of password checks."""

import asyncio
import contextlib
import threading
from collections.abc import Iterable, Iterator
from itertools import count, repeat

import bcrypt
import pytest

from tests.harness.tiers import first_in_smoke
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.common import passwords as module
from vard_http._api.common.passwords import (
    BCRYPT_THREADS,
    MAX_QUEUED_CHECKS,
    NO_HASH,
    PasswordChecker,
)
from vard_http._statemachine.v2 import StoreError
from vard_http._statemachine.v2.auth_model import User

ETCD_HASH = b"$2a$10$tP7UYABcQrgMbmWfELewZuo/3olepPtLI8PaJ42aIIYMCOdZltquC"
"""etcd 3.4.23 stored this hash for the password `rp`."""


class CountingBcrypt:
    """Wraps bcrypt.checkpw to record its calls, and blocks them while `gate` is clear."""

    def __init__(self) -> None:
        self._checkpw = bcrypt.checkpw
        self.checks = 0
        self.started: list[bytes] = []
        self.gate = threading.Event()
        self.gate.set()

    def checkpw(self, password: bytes, stored: bytes) -> bool:
        self.checks += 1
        self.started.append(password)
        self.gate.wait(TIMEOUT_SECONDS)
        return self._checkpw(password, stored)


@pytest.fixture
def counting(monkeypatch: pytest.MonkeyPatch) -> CountingBcrypt:
    counted = CountingBcrypt()
    monkeypatch.setattr(bcrypt, "checkpw", counted.checkpw)
    return counted


@pytest.fixture
def passwords() -> Iterator[PasswordChecker]:
    checker = PasswordChecker()
    yield checker
    checker.close()


def _user(password: bytes, name: bytes = b"u") -> User:
    return User(name, bcrypt.hashpw(password, bcrypt.gensalt(4, prefix=b"2a")))


async def _check(
    passwords: PasswordChecker, user: User, password: bytes, address: str = "10.0.0.1"
) -> bool:
    result: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
    passwords.check(user, password, result.set_result, address)
    return await result


def _flood(passwords: PasswordChecker, users: Iterable[User], address: str) -> int:
    """Submits wrong passwords until one is rejected, and returns how many were queued."""
    queued = 0
    with contextlib.suppress(StoreError):
        for user in users:
            passwords.check(user, b"%d" % queued, lambda _: None, address)
            queued += 1
    assert queued < MAX_QUEUED_CHECKS
    return queued


async def test_a_correct_password_is_accepted_from_the_cache(
    passwords: PasswordChecker, counting: CountingBcrypt
) -> None:
    user = _user(b"right")
    assert await _check(passwords, user, b"right")
    results: list[bool] = []
    passwords.check(user, b"right", results.append)
    assert results == [True]
    assert counting.checks == 1


async def test_a_repeated_wrong_password_is_rejected_without_bcrypt(
    passwords: PasswordChecker, counting: CountingBcrypt
) -> None:
    user = _user(b"right")
    assert not await _check(passwords, user, b"wrong")
    assert not await _check(passwords, user, b"wrong")
    assert counting.checks == 1
    assert await _check(passwords, user, b"right")


async def test_a_cached_rejection_is_still_delayed(passwords: PasswordChecker) -> None:
    user = _user(b"right")
    await _check(passwords, user, b"wrong")
    results: list[bool] = []
    passwords.check(user, b"wrong", results.append)
    assert results == []


async def test_a_changed_hash_invalidates_the_cache(
    passwords: PasswordChecker, counting: CountingBcrypt
) -> None:
    assert await _check(passwords, _user(b"old"), b"old")
    changed = _user(b"new")
    assert not await _check(passwords, changed, b"old")
    assert await _check(passwords, changed, b"new")
    assert counting.checks == 3


async def test_a_cached_password_is_not_valid_for_another_user(passwords: PasswordChecker) -> None:
    mine = _user(b"mine")
    other = _user(b"other", b"v")
    assert await _check(passwords, mine, b"mine")
    assert not await _check(passwords, other, b"mine")


async def test_concurrent_identical_checks_run_bcrypt_once(
    passwords: PasswordChecker, counting: CountingBcrypt
) -> None:
    user = _user(b"right")
    results = await asyncio.gather(*(_check(passwords, user, b"right") for _ in range(50)))
    assert results == [True] * 50
    assert counting.checks == 1


@pytest.mark.parametrize(
    ("name", "address", "rounds"),
    [
        (b"other", "10.0.0.1", 2),
        (b"u", "10.0.0.2", 2),
        (b"u", "2001:db8:0:1::1", 2),
    ],
    ids=["another user", "another address", "IPv6"],
)
async def test_a_correct_password_is_not_starved_by_guessing(
    passwords: PasswordChecker, counting: CountingBcrypt, name: bytes, address: str, rounds: int
) -> None:
    counting.gate.clear()
    assert _flood(passwords, repeat(_user(b"right")), "10.0.0.1") > 100
    late = asyncio.ensure_future(_check(passwords, _user(b"late", name), b"late", address))
    await asyncio.sleep(0)
    counting.gate.set()
    assert await late
    assert counting.started.index(b"late") < BCRYPT_THREADS + rounds + BCRYPT_THREADS


async def test_addresses_of_one_ipv6_network_share_a_quota(
    passwords: PasswordChecker, counting: CountingBcrypt
) -> None:
    counting.gate.clear()
    user = _user(b"right")
    waiting = _flood(passwords, repeat(user), "2001:db8::1")
    with pytest.raises(StoreError) as raised:
        passwords.check(user, b"right", lambda _: None, "2001:db8::2")
    assert raised.value.code == 300
    assert waiting < MAX_QUEUED_CHECKS // 2
    counting.gate.set()


async def test_guessing_with_many_names_leaves_space_for_another_address(
    passwords: PasswordChecker, counting: CountingBcrypt
) -> None:
    counting.gate.clear()
    _flood(passwords, (User(b"u%d" % number, NO_HASH) for number in count()), "10.0.0.1")
    late = asyncio.ensure_future(_check(passwords, _user(b"right"), b"right", "10.0.0.2"))
    await asyncio.sleep(0)
    counting.gate.set()
    assert await late


async def test_the_cache_is_bounded(
    passwords: PasswordChecker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "VERIFIED_CACHE_ENTRIES", 2)
    users = [_user(b"p", b"u%d" % number) for number in range(3)]
    for user in users:
        assert await _check(passwords, user, b"p")
    results: list[bool] = []
    for user in users[1:]:
        passwords.check(user, b"p", results.append)
    assert results == [True, True]
    passwords.check(users[0], b"p", results.append)
    assert results == [True, True]


@pytest.mark.parametrize(
    ("password", "presented", "right"),
    [
        (b"x" * 72, b"x" * 100, True),
        (b"x" * 72, b"x" * 71, False),
        (b"", b"", False),
        (b"a\x00b", b"a\x00b", True),
        (b"a\x00b", b"a\x00c", False),
        (b"\xff\xfe", b"\xff\xfe", True),
    ],
)
async def test_a_password_may_have_any_bytes_and_only_72_count(
    passwords: PasswordChecker, password: bytes, presented: bytes, right: bool
) -> None:
    assert await _check(passwords, _user(password), presented) == right


@pytest.mark.parametrize(
    "stored", first_in_smoke([b"", b"x", b"$2a$10$short", b"$1$md5$abc", b"\xff" * 60])
)
async def test_a_malformed_hash_matches_no_password(
    passwords: PasswordChecker, stored: bytes
) -> None:
    assert not await _check(passwords, User(b"u", stored), b"x")


async def test_a_new_hash_has_etcds_format_and_matches(passwords: PasswordChecker) -> None:
    stored = await passwords.hash(b"y" * 80)
    assert stored.startswith(b"$2a$10$")
    assert await _check(passwords, User(b"u", stored), b"y" * 80)


async def test_a_hash_made_by_etcd_matches(passwords: PasswordChecker) -> None:
    assert await _check(passwords, User(b"root", ETCD_HASH), b"rp")
    assert not await _check(passwords, User(b"root", ETCD_HASH), b"rq")


async def test_the_cost_applies_to_new_hashes_and_to_unknown_users(
    passwords: PasswordChecker, monkeypatch: pytest.MonkeyPatch
) -> None:
    passwords.set_cost(5)
    assert (await passwords.hash(b"p")).startswith(b"$2a$05$")
    checked = []
    monkeypatch.setattr(bcrypt, "checkpw", lambda _, stored: bool(checked.append(stored)))
    assert not await passwords.verify(User(b"nobody", NO_HASH), b"p")
    assert checked[0].startswith(b"$2a$05$")
