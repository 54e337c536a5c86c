"""The replicated state of leases (v3 contract 5).

Every member knows each lease's ID, its granted TTL, its keys and its checkpoint. Only the leader
knows when a lease expires; see lease_expiry.py.
"""

from collections.abc import Callable, Iterator
from typing import Final, Protocol

import msgspec

from vard_http._statemachine.mvcc.errors import (
    LEASE_EXISTS,
    LEASE_NOT_FOUND,
    LEASE_TTL_TOO_LARGE,
)

MAX_TTL_SECONDS: Final = 9_000_000_000

LEASE_BYTES: Final = 64
"""As in etcd, the quota charges this much for a lease."""

MAX_REMEMBERED_CHECKS: Final = 64
"""Attaching a key to a lease takes a lookup for each of its remembered checks."""

_SMALL_LEASE_KEYS: Final = 8
"""Checking this many keys is fast enough not to spend memory on the result."""


class KeyRanges(Protocol):
    """The keys that a user may read, or may write. An instance can grow, but never shrinks."""

    def covers(self, key: bytes, range_end: bytes) -> bool: ...


class Lease(msgspec.Struct, gc=False):
    """Holds a lease's ID, its granted TTL in seconds, and the keys attached to it."""

    id: int
    ttl: int
    keys: set[bytes] = msgspec.field(default_factory=set)
    checkpoint: int = 0
    """Unless it is 0, a new leader gives the lease this many seconds instead of its TTL."""
    _checks: dict[KeyRanges, bytes | None] | None = None
    """Maps ranges to None while they cover all keys, or else to a key that they did not cover."""

    def attach(self, key: bytes) -> None:
        self.keys.add(key)
        if self._checks:
            for ranges, outside in self._checks.items():
                if outside is None and not ranges.covers(key, b""):
                    self._checks[ranges] = key

    def is_within(self, ranges: KeyRanges) -> bool:
        """Returns whether `ranges` cover all keys. Every keepalive asks, so it is remembered."""
        checks = self._checks or {}
        if ranges in checks:
            outside = checks[ranges]
            if outside is None:
                return True
            if outside in self.keys and not ranges.covers(outside, b""):
                return False
        outside = self._find_key_outside(ranges)
        if len(self.keys) > _SMALL_LEASE_KEYS:
            checks[ranges] = outside
            if len(checks) > MAX_REMEMBERED_CHECKS:
                del checks[next(iter(checks))]
            self._checks = checks
        return outside is None

    def _find_key_outside(self, ranges: KeyRanges) -> bytes | None:
        # One permission typically covers all keys. Appending a zero byte gives the next key.
        if not self.keys or ranges.covers(min(self.keys), max(self.keys) + b"\0"):
            return None
        return next((key for key in self.keys if not ranges.covers(key, b"")), None)


type LeaseListener = Callable[[Lease], None]


def _ignore(_: Lease) -> None:
    """Serves as the listener on a member that is not the leader."""


class Leases:
    """Holds all leases of the cluster by ID."""

    def __init__(self) -> None:
        self._leases: dict[int, Lease] = {}
        self.size = 0
        self._on_grant: LeaseListener = _ignore
        self._on_end: LeaseListener = _ignore

    def set_listeners(self, on_grant: LeaseListener, on_end: LeaseListener) -> None:
        """Registers callbacks for grants and revocations. A member does so on becoming leader."""
        self._on_grant = on_grant
        self._on_end = on_end

    def clear_listeners(self) -> None:
        """Stops reporting grants and revocations."""
        self.set_listeners(_ignore, _ignore)

    def __iter__(self) -> Iterator[Lease]:
        return iter(self._leases.values())

    def __len__(self) -> int:
        return len(self._leases)

    def get(self, lease_id: int) -> Lease | None:
        return self._leases.get(lease_id)

    def find(self, lease_id: int) -> Lease:
        """Returns a lease. Raises StatusError if it does not exist."""
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LEASE_NOT_FOUND.error()
        return lease

    def grant(self, lease_id: int, ttl: int) -> Lease:
        """Creates a lease. Raises StatusError if the TTL is too large or the ID is taken."""
        if ttl > MAX_TTL_SECONDS:
            raise LEASE_TTL_TOO_LARGE.error()
        if lease_id in self._leases:
            raise LEASE_EXISTS.error()
        lease = Lease(lease_id, ttl)
        self._leases[lease_id] = lease
        self.size += LEASE_BYTES
        self._on_grant(lease)
        return lease

    def end(self, lease: Lease) -> None:
        """Removes a lease whose keys have been deleted."""
        del self._leases[lease.id]
        self.size -= LEASE_BYTES
        self._on_end(lease)

    def move(self, key: bytes, old: int, new: int) -> None:
        """Detaches `key` from lease `old` and attaches it to lease `new`. ID 0 means no lease."""
        if old and (lease := self._leases.get(old)) is not None:
            lease.keys.discard(key)
        if new:
            self._leases[new].attach(key)
