"""bcrypt off the event loop, and as seldom as possible (contract 14.2).

A check costs a thread some 50 ms, so whoever guesses passwords could keep all others waiting. What
waits is therefore kept in shares: the addresses take turns, and at each address the users do. How
much may wait in a share depends on how much room is left, so there is always some for another
address, and for another user at the same one.
"""

import asyncio
import hmac
import secrets
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from ipaddress import IPv6Address
from typing import Final, TypeVar

import bcrypt
import structlog

from vard_http.replica import await_callback
from vard_http.v2.store import StoreError, errors
from vard_http.v2.store.auth_model import User

BCRYPT_COST: Final = 10
MAX_PASSWORD_BYTES: Final = 72
"""Bytes of a password that bcrypt looks at; Go's cut off the rest, Python's refuses it."""

NO_HASH: Final = b"$2a$%d$" % BCRYPT_COST + b"." * 53
"""Fits no password, and costs as much to find that out as a user's."""

BCRYPT_THREADS: Final = 2
MAX_QUEUED_CHECKS: Final = 512
"""Passwords that wait for a thread; one address has half of that at most, one user a third."""

MAX_USER_NAME_BYTES: Final = 256
"""Bytes of a user's name by which shares and log lines tell users apart."""

VERIFIED_CACHE_ENTRIES: Final = 1 << 16
REJECTED_CACHE_ENTRIES: Final = 1 << 12

T = TypeVar("T")
CheckCallback = Callable[[bool], None]

log = structlog.get_logger("auth")


@dataclass(frozen=True, slots=True, repr=False)
class _Check:
    """A password to hold against a user's hash; `digest` is that of both."""

    user: bytes
    stored: bytes
    password: bytes
    digest: bytes


class FairQueue:
    """Checks that wait, by address and user; both take turns."""

    def __init__(self) -> None:
        self._addresses: dict[str, dict[bytes, deque[_Check]]] = {}
        self._waiting = 0

    def add(self, address: str, check: _Check) -> bool:
        """Have `check` wait; False if its share is full."""
        users = self._addresses.get(address, {})
        room = MAX_QUEUED_CHECKS - self._waiting - sum(map(len, users.values()))
        waiting = users.get(check.user, deque())
        if len(waiting) >= room:
            return False
        waiting.append(check)
        users[check.user] = waiting
        self._addresses[address] = users
        self._waiting += 1
        return True

    def take(self) -> _Check | None:
        """The next check; its user and address are the last to have another turn."""
        if not self._waiting:
            return None
        address = next(iter(self._addresses))
        users = self._addresses.pop(address)
        user = next(iter(users))
        waiting = users.pop(user)
        check = waiting.popleft()
        if waiting:
            users[user] = waiting
        if users:
            self._addresses[address] = users
        self._waiting -= 1
        return check


def as_v3_user(name: bytes, stored: bytes) -> User:
    """A user of v3, named so that his cached checks never count for v2's user of that name."""
    return User(b"v3 " + name, stored)


class PasswordChecker:
    """Checks passwords, and remembers keyed digests of those it has checked.

    A right password is told at once from then on, until the user's hash changes. A wrong one that
    comes again costs no work, but as much time as before: how fast the answer is says nothing
    about what others tried.
    """

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._verified: dict[bytes, bytes] = {}
        self._rejected: dict[bytes, None] = {}
        self._checking: dict[bytes, list[CheckCallback]] = {}
        self._queue = FairQueue()
        self._busy = 0
        self._last_check_seconds = 0.05
        self._executor = ThreadPoolExecutor(BCRYPT_THREADS, "bcrypt")

    def close(self) -> None:
        """Drop the checks that have not begun."""
        self._executor.shutdown(wait=False, cancel_futures=True)

    async def hash(self, password: bytes) -> bytes:
        """What is stored for a password."""
        loop = asyncio.get_running_loop()
        work = partial(
            bcrypt.hashpw, password[:MAX_PASSWORD_BYTES], bcrypt.gensalt(BCRYPT_COST, prefix=b"2a")
        )
        return await loop.run_in_executor(self._executor, work)

    def check(self, user: User, password: bytes, then: CheckCallback, address: str = "") -> None:
        """Call `then` with whether `password` is the user's, at once if that is known.

        `address` is where the request comes from. Raises StoreError (300) if too many passwords
        wait that are from there or for this user.
        """
        digest = self._digest(user, password)
        if hmac.compare_digest(self._verified.get(user.name[:MAX_USER_NAME_BYTES], b""), digest):
            then(True)
        elif digest in self._rejected:
            asyncio.get_running_loop().call_later(self._last_check_seconds, then, False)
        elif digest in self._checking:
            self._checking[digest].append(then)
        else:
            check = _Check(
                user.name[:MAX_USER_NAME_BYTES],
                user.password,
                password[:MAX_PASSWORD_BYTES],
                digest,
            )
            if not self._queue.add(_network(address), check):
                raise StoreError(errors.RAFT_INTERNAL, b"etcdserver: too many requests", 0)
            self._checking[digest] = [then]
            self._start_next_check()

    async def verify(self, user: User, password: bytes, address: str = "") -> bool:
        """As `check`, for who can wait."""
        right: bool = await await_callback(lambda told: self.check(user, password, told, address))
        return right

    def _start_next_check(self) -> None:
        """Give a thread that is free the next check."""
        if self._busy < BCRYPT_THREADS and (check := self._queue.take()) is not None:
            self._busy += 1
            asyncio.get_running_loop().run_in_executor(
                self._executor, _run_bcrypt, check.stored, check.password
            ).add_done_callback(partial(self._on_checked, check))

    def _digest(self, user: User, password: bytes) -> bytes:
        """Of a password together with whose it should be and the hash it is held against."""
        digest = blake2b(b"%b %b " % (user.password, user.name), key=self._key)
        digest.update(password)
        return digest.digest()

    def _on_checked(self, check: _Check, done: asyncio.Future[tuple[bool, float]]) -> None:
        self._busy -= 1
        waiting = self._checking.pop(check.digest)
        if done.cancelled():
            return
        right, self._last_check_seconds = done.result()
        if right:
            put_bounded(self._verified, check.user, check.digest, VERIFIED_CACHE_ENTRIES)
        else:
            log.warning("incorrect password", user=check.user.decode("utf-8", "replace"))
            put_bounded(self._rejected, check.digest, None, REJECTED_CACHE_ENTRIES)
        self._start_next_check()
        for then in waiting:
            then(right)


def _network(address: str) -> str:
    """What one sender has at hand: an IPv4 address, or a /64 of IPv6."""
    if ":" not in address:
        return address
    ip = IPv6Address(address)
    return str(ip.ipv4_mapped or ip.packed[:8])


def put_bounded(known: dict[bytes, T], key: bytes, value: T, limit: int) -> None:
    """Remember `value`, and forget the oldest rather than hold more than `limit`."""
    known.pop(key, None)
    if len(known) >= limit:
        del known[next(iter(known))]
    known[key] = value


def _run_bcrypt(stored: bytes, password: bytes) -> tuple[bool, float]:
    """Whether the password is right, and the seconds that it took to find out."""
    started = time.perf_counter()
    try:
        right = bcrypt.checkpw(password, stored)
    except ValueError:
        right = bcrypt.checkpw(password, NO_HASH)  # what is stored is no hash
    return right, time.perf_counter() - started
