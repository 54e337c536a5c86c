"""Hashes and checks passwords in threads, and caches results (v2 contract 14.2).

A check takes about 50 ms, so a client that guesses passwords could delay all others. Checks
therefore wait in a fair queue, which serves the addresses round-robin, and the users of each
address too. Their quotas shrink as the queue fills, so there is always space for another address,
and for another user at the same address.
"""

import asyncio
import hmac
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from ipaddress import IPv6Address
from typing import Final

import bcrypt

from vard_http._listener.fairness.shares import Budget, SharePolicy
from vard_http._replica import await_callback
from vard_http._statemachine.v2 import StoreError, errors
from vard_http._statemachine.v2.auth_model import User
from vard_http._util import clocks, threads
from vard_http._util.logger import Logger
from vard_http._util.randomness import secure_rng

BCRYPT_COST: Final = 10
MAX_PASSWORD_BYTES: Final = 72
"""bcrypt uses only this many bytes. Go's library ignores the rest, but Python's rejects it."""

_EMPTY_HASH_FORMAT: Final = b"$2a$%02d$" + b"." * 53
"""A hash consists of the variant, the cost, and 53 characters of salt and digest."""

NO_HASH: Final = _EMPTY_HASH_FORMAT % BCRYPT_COST
"""This hash matches no password, and takes as long to check as a real one."""

BCRYPT_THREADS: Final = 2
MAX_QUEUED_CHECKS: Final = 512
"""Limits the queue. One address can fill at most half of it, and one user a third."""

MAX_USER_NAME_BYTES: Final = 256
"""The queue and the log use only this much of a user's name."""

VERIFIED_CACHE_ENTRIES: Final = 1 << 16
REJECTED_CACHE_ENTRIES: Final = 1 << 12

type CheckCallback = Callable[[bool], None]

log = Logger("auth")


@dataclass(frozen=True, slots=True, repr=False)
class _Check:
    """Holds a password and the stored hash to check it against. `digest` identifies the pair."""

    user: bytes
    stored: bytes
    password: bytes
    digest: bytes


class FairQueue:
    """Queues password checks, and returns them round-robin by address and then by user."""

    def __init__(self) -> None:
        self._addresses: dict[str, dict[bytes, deque[_Check]]] = {}
        self._waiting = 0

    def add(self, address: str, check: _Check) -> bool:
        """Queues `check`. Returns False if its address or user has exhausted its quota."""
        users = self._addresses.get(address, {})
        quota = MAX_QUEUED_CHECKS - self._waiting - sum(map(len, users.values()))
        waiting = users.get(check.user, deque())
        if len(waiting) >= quota:
            return False
        waiting.append(check)
        users[check.user] = waiting
        self._addresses[address] = users
        self._waiting += 1
        return True

    def take(self) -> _Check | None:
        """Returns the next check, if any, and moves its user and address to the back."""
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
    """Wraps a v3 user, with a prefix that keeps its cache entries apart from a v2 namesake's."""
    return User(b"v3 " + name, stored)


def is_empty_password(password: bytes) -> bool:
    """Returns whether bcrypt reads `password` as the empty one, as it does any run of NULs."""
    return not password[:MAX_PASSWORD_BYTES].strip(b"\0")


class PasswordChecker:
    """Checks passwords, and caches the results under keyed digests.

    A correct password is accepted immediately from then on, until the user's hash changes. A
    repeated wrong password costs no CPU time but gets the same delay, so that timing does not
    reveal what other clients have tried. The empty password is never correct, although a user from
    etcd or from an earlier release may have its hash.
    """

    def __init__(self) -> None:
        self.cost = BCRYPT_COST
        self.shares = SharePolicy()
        self._key = secure_rng.randbytes(32)
        self._verified: dict[bytes, bytes] = {}
        self._rejected: dict[bytes, None] = {}
        self._checking: dict[bytes, list[CheckCallback]] = {}
        self._queue = FairQueue()
        self._busy_threads = 0
        self._last_check_seconds = 0.05
        self._executor = threads.ThreadPoolExecutor(BCRYPT_THREADS, "bcrypt")

    def set_cost(self, cost: int) -> None:
        """Sets the bcrypt cost of new hashes, and of checks for users that do not exist."""
        self.cost = cost

    def close(self) -> None:
        """Cancels the checks that have not started, and waits until the threads have ended."""
        self._executor.shutdown(cancel_futures=True)

    async def hash(self, password: bytes) -> bytes:
        """Returns the bcrypt hash to store for `password`."""
        loop = asyncio.get_running_loop()
        work = partial(
            bcrypt.hashpw, password[:MAX_PASSWORD_BYTES], bcrypt.gensalt(self.cost, prefix=b"2a")
        )
        return await loop.run_in_executor(self._executor, work)

    def check(
        self, user: User, password: bytes, callback: CheckCallback, address: str = ""
    ) -> None:
        """Calls `callback` with whether `password` is the user's, immediately if it is cached.

        `address` is the client's. Raises StoreError (300) if too many checks are queued for that
        address or this user.
        """
        if self.is_verified(user, password):
            callback(True)
            return
        digest = self._digest(user, password)
        if digest in self._rejected:
            asyncio.get_running_loop().call_later(self._last_check_seconds, callback, False)
        elif digest in self._checking:
            # The same check is already queued or running, so share its result.
            self._checking[digest].append(callback)
        else:
            can_match = user.password != NO_HASH and not is_empty_password(password)
            check = _Check(
                user.name[:MAX_USER_NAME_BYTES],
                user.password if can_match else _EMPTY_HASH_FORMAT % self.cost,
                password[:MAX_PASSWORD_BYTES],
                digest,
            )
            if not self._queue.add(_network(address), check):
                self.shares.record(Budget.PASSWORD_CHECKS, address)
                raise StoreError(errors.RAFT_INTERNAL, b"etcdserver: too many requests", 0)
            self._checking[digest] = [callback]
            self._start_next_check()

    def is_verified(self, user: User, password: bytes) -> bool:
        """Returns whether the cache says that `password` is the user's."""
        verified = self._verified.get(user.name[:MAX_USER_NAME_BYTES], b"")
        return hmac.compare_digest(verified, self._digest(user, password))

    async def verify(self, user: User, password: bytes, address: str = "") -> bool:
        """Awaits the result of `check`."""
        is_valid: bool = await await_callback(
            lambda resolve: self.check(user, password, resolve, address)
        )
        return is_valid

    def _start_next_check(self) -> None:
        """Starts the next queued check if a thread is idle."""
        if self._busy_threads >= BCRYPT_THREADS:
            return
        check = self._queue.take()
        if check is None:
            return
        self._busy_threads += 1
        loop = asyncio.get_running_loop()
        future = loop.run_in_executor(self._executor, _run_bcrypt, check.stored, check.password)
        future.add_done_callback(partial(self._on_checked, check))

    def _digest(self, user: User, password: bytes) -> bytes:
        """Returns a keyed digest of the password, the user's name and the stored hash."""
        digest = blake2b(b"%b %b " % (user.password, user.name), key=self._key)
        digest.update(password)
        return digest.digest()

    def _on_checked(self, check: _Check, future: asyncio.Future[tuple[bool, float]]) -> None:
        self._busy_threads -= 1
        waiting = self._checking.pop(check.digest)
        if future.cancelled():
            return
        is_valid, self._last_check_seconds = future.result()
        if is_valid:
            put_bounded(self._verified, check.user, check.digest, VERIFIED_CACHE_ENTRIES)
        else:
            log.warning("incorrect password", user=check.user.decode("utf-8", "replace"))
            put_bounded(self._rejected, check.digest, None, REJECTED_CACHE_ENTRIES)
        self._start_next_check()
        for callback in waiting:
            callback(is_valid)


def _network(address: str) -> str:
    """Returns what one client can control: an IPv4 address, or an IPv6 /64 network."""
    if ":" not in address:
        return address
    ip = IPv6Address(address)
    return str(ip.ipv4_mapped or ip.packed[:8])


def put_bounded[T](cache: dict[bytes, T], key: bytes, value: T, limit: int) -> None:
    """Stores `value`, evicting the oldest entry if the cache already has `limit` entries."""
    cache.pop(key, None)
    if len(cache) >= limit:
        del cache[next(iter(cache))]
    cache[key] = value


def _run_bcrypt(stored: bytes, password: bytes) -> tuple[bool, float]:
    """Returns whether the password matches, and how many seconds the check took."""
    started = clocks.perf_counter()
    try:
        is_valid = bcrypt.checkpw(password, stored)
    except ValueError:
        # The stored hash is malformed. Take the same time as for a valid one.
        is_valid = bcrypt.checkpw(password, NO_HASH)
    return is_valid, clocks.perf_counter() - started
