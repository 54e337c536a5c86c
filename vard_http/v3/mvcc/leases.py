"""This module holds the replicated state of leases (v3 contract 5).

Every member knows each lease's ID, its granted TTL, its keys and its checkpoint. Only the leader
knows when a lease expires; see lease_expiry.py.
"""

from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from vard_http.v3.mvcc.errors import LEASE_EXISTS, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE

MAX_TTL_SECONDS: Final = 9_000_000_000

LEASE_BYTES: Final = 64
"""As in etcd, the quota charges this much for a lease."""


class Lease(msgspec.Struct, gc=False):
    """Holds a lease's ID, its granted TTL in seconds, and the keys attached to it."""

    id: int
    ttl: int
    keys: set[bytes] = msgspec.field(default_factory=set)
    checkpoint: int = 0
    """Unless it is 0, a new leader gives the lease this many seconds instead of its TTL."""


LeaseListener = Callable[[Lease], None]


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
            self._leases[new].keys.add(key)
