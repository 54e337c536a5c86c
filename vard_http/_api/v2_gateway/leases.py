"""Manages the v3 leases that represent the TTLs of v2 files.

A lease's ID encodes the file's expiry (layout.py), so each write with a TTL needs a new lease. The
gateway that made the write revokes the lease that it has replaced. That is only housekeeping: a
lease that is missed, for example because the gateway stops, expires by itself.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Iterable
from itertools import count
from typing import Final, NamedTuple

from vard_http._api.v2_gateway.layout import lease_expiry, lease_id
from vard_http._api.v2_gateway.mirror import KeyChange
from vard_http._api.v2_gateway.protocol import Upstream
from vard_http._util import clocks
from vard_http._util.randomness import secure_rng
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.client import ClientError
from vard_http.client.v3 import keys, leases
from vard_http.client.v3.messages import KeyValue, Refused, rpc_call

MAX_CONCURRENT_REVOCATIONS: Final = 32
MAX_QUEUED_REVOCATIONS: Final = 100_000

_MAX_LEASE_TTL_SECONDS: Final = 9_000_000_000
_LEASE_IDS_PER_MILLISECOND: Final = 32


class UnusedLease(NamedTuple):
    """A lease that `key`, given without the prefix, does not need any more."""

    lease: int
    key: bytes


class FileLeases:
    """Grants leases, knows which file has which, and revokes the unused ones."""

    def __init__(self, client: Upstream, prefix: bytes) -> None:
        self._client = client
        self._prefix = prefix
        self._numbers = count(secure_rng.randrange(_LEASE_IDS_PER_MILLISECOND))
        self._by_key: dict[bytes, int] = {}
        """This has only the leases of gateways. Those of v3 clients are never revoked."""
        self._unused: deque[UnusedLease] = deque(maxlen=MAX_QUEUED_REVOCATIONS)
        self._has_unused = asyncio.Event()

    async def grant(self, expires: int) -> int:
        """Grants a lease that ends at `expires` and returns its ID. etcd's minimum is 2 seconds."""
        remaining = -((clocks.time_ns() - expires) // NANOSECONDS_PER_SECOND)
        seconds = min(max(remaining, 1), _MAX_LEASE_TTL_SECONDS)
        number = next(self._numbers) % _LEASE_IDS_PER_MILLISECOND
        while True:
            try:
                return await self._client.call(keys.grant(seconds, lease=lease_id(expires, number)))
            except Refused as error:
                if not error.lease_exists:
                    raise
                # The ID is taken. Try the next number in a neighbouring millisecond.
                number += _LEASE_IDS_PER_MILLISECOND + 1

    def load(self, kvs: Iterable[KeyValue]) -> None:
        """Records the leases of all keys, which are given without the prefix."""
        self._by_key = {kv.key: kv.lease for kv in kvs if lease_expiry(kv.lease)}

    def track(self, changes: Iterable[KeyChange]) -> list[UnusedLease]:
        """Records changes of keys, and returns the leases that those keys no longer have."""
        unused = []
        for kv, _ in changes:
            previous = self._by_key.pop(kv.key, 0)
            if lease_expiry(kv.lease):
                self._by_key[kv.key] = kv.lease
            if previous and previous != kv.lease:
                unused.append(UnusedLease(previous, kv.key))
        return unused

    def release(self, unused: Iterable[UnusedLease]) -> None:
        """Queues leases for `run` to revoke."""
        self._unused.extend(unused)
        if self._unused:
            self._has_unused.set()

    async def run(self) -> None:
        """Revokes the released leases until cancelled."""
        while True:
            await self._has_unused.wait()
            self._has_unused.clear()
            while self._unused:
                size = min(len(self._unused), MAX_CONCURRENT_REVOCATIONS)
                await asyncio.gather(*(self._revoke(self._unused.popleft()) for _ in range(size)))

    async def _revoke(self, unused: UnusedLease) -> None:
        """Revokes a lease, unless a v3 client has attached another key, which that would delete."""
        with contextlib.suppress(ClientError):
            status = await self._client.call(leases.time_to_live(unused.lease, keys=True))
            # The member that reports the keys may not have applied the write to `unused.key` yet.
            if status is not None and set(status.keys) <= {self._prefix + unused.key}:
                # A repeated request could reach a new lease with the same ID.
                revoke = rpc_call("lease/revoke", {"ID": unused.lease}, repeatable=False)
                await self._client.call(revoke)
