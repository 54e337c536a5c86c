"""Holds a lock with a v3 lease, and checks every response about the lease against the log."""

import asyncio
import contextlib
from dataclasses import dataclass

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.clients.base import ExactClient
from tests.simulation.system.clock import SECOND
from vard_http.pb import messages as pb

LOCK = b"held"
RENEWAL_SECONDS = 0.25


@dataclass
class _Lease:
    id: int
    ttl: int
    renewed_at: int
    is_released: bool = False


class LeaseHolders(ExactClient):
    concurrency = 2
    _holder = None

    async def step(self, host, rng):
        sent_at = self.now
        grant = pb.LeaseGrantRequest(1)  # The server raises it to its minimum.
        granted = await self.api.call(host, "Lease/LeaseGrant", grant, pb.LeaseGrantResponse)
        lease = _Lease(granted.ID, granted.TTL, sent_at)
        await self._try_lock(host, lease)
        is_pinned = rng.random() < 0.5  # Like a client that does not notice a new leader.
        queries = []
        try:
            for _ in range(rng.choice((3, 40))):
                await asyncio.sleep(RENEWAL_SECONDS)
                if self._is_guaranteed(lease):
                    require(self._is_in_log(lease), "lease_lives", f"{lease} is revoked early")
                if lease.is_released:
                    break
                target = host if is_pinned else self.world.site.any_host()
                queries.append(self.world.spawn(self._query(target, lease, rng.random() < 0.9)))
        finally:
            lease.is_released = True
            for query in queries:
                query.cancel()
        if rng.random() < 0.5:
            await self.api.call(host, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(lease.id))

    async def _try_lock(self, host, lease):
        is_free = pb.Compare(target=pb.CompareTarget.CREATE, key=LOCK, create_revision=0)
        put = pb.RequestOp(request_put=pb.PutRequest(LOCK, b"", lease.id))
        reply = await self.api.call(host, "KV/Txn", pb.TxnRequest([is_free], [put]), pb.TxnResponse)
        if reply.succeeded and self._is_guaranteed(lease):
            rival = self._holder
            require(not (rival and self._is_guaranteed(rival)), "lock_held_once", (lease, rival))
            self._holder = lease
            self.world.count("lease holds lock")

    async def _query(self, host, lease, renews):
        sent_at = self.now
        existed = self._is_in_log(lease)
        with contextlib.suppress(Failed):
            exists = await (self._renew if renews else self._look_up)(host, lease)
            if not exists:
                require(not self._is_in_log(lease), "lease_lives", f"{lease} is not found")
                lease.is_released = True
                return
            require(existed, "revoked_lease_stays_revoked", lease)
            if renews:
                lease.renewed_at = max(lease.renewed_at, sent_at)
                self.world.count("lease renewed")

    async def _renew(self, host, lease):
        query = pb.LeaseKeepAliveRequest(lease.id)
        reply = await self.api.call(host, "Lease/LeaseKeepAlive", query, pb.LeaseKeepAliveResponse)
        return reply.TTL > 0

    async def _look_up(self, host, lease):
        query = pb.LeaseTimeToLiveRequest(lease.id)
        reply = await self.api.call(
            host, "Lease/LeaseTimeToLive", query, pb.LeaseTimeToLiveResponse
        )
        return reply.TTL >= 0

    def _is_in_log(self, lease):
        return self.reference.v3.store.leases.get(lease.id) is not None

    def _is_guaranteed(self, lease):
        """True until the lease could have expired on the fastest clock."""
        world = self.world
        until = lease.renewed_at + lease.ttl * SECOND / (1 + world.choices.skew)
        has_jumped = world.system.counts["monotonic_jump"]
        return self.now < until and not lease.is_released and not has_jumped
