"""Locks and elections: who waits, and what he is told when he lost what he waited with."""

from __future__ import annotations

import asyncio

import pytest

from tests.unit.v3.support import FakeMember, lease_service
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.keyvalue import key_of
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import LeaseGrantRequest, LeaseRevokeRequest, RangeRequest
from vard_http.v3.rpc.calls import LocalCall, call_locally
from vard_http.v3.services.kv import ServiceLimits, Services
from vard_http.v3.services.locks import LockService


class Clients:
    """Leases 1 to 3 on a member of their own."""

    def __init__(self) -> None:
        member = FakeMember()
        self.services = Services(member, ServiceLimits())
        self.grant = lease_service(member).grant
        self.locks = LockService(self.services, self.grant)
        self.call = LocalCall({}, "me")

    @classmethod
    async def begin(cls) -> Clients:
        clients = cls()
        for lease in (1, 2, 3):
            await call_locally(clients.call, clients.grant, LeaseGrantRequest(ID=lease, TTL=60))
        return clients

    def lock(self, lease: int) -> asyncio.Task[pb.LockResponse]:
        return asyncio.create_task(
            self.locks.lock(self.call, pb.LockRequest(name=b"m", lease=lease))
        )

    async def entered(self, *keys: bytes) -> None:
        """Wait until just these want the lock."""
        request = RangeRequest(key=b"m/", range_end=b"m0")
        while True:
            found = await call_locally(self.call, self.services.range, request)
            if [key_of(kv) for kv in found.kvs] == [*keys]:
                return


async def test_each_has_the_lock_in_turn() -> None:
    clients = await Clients.begin()
    assert (await clients.lock(1)).key == b"m/1"
    second = clients.lock(2)
    await clients.entered(b"m/1", b"m/2")
    third = clients.lock(3)
    await clients.entered(b"m/1", b"m/2", b"m/3")
    assert (await clients.lock(1)).key == b"m/1"  # again
    await clients.locks.unlock(clients.call, pb.UnlockRequest(key=b"m/1"))
    assert (await second).key == b"m/2"
    assert not third.done()
    await clients.locks.unlock(clients.call, pb.UnlockRequest(key=b"m/2"))
    assert (await third).key == b"m/3"


async def test_a_waiter_whose_lease_has_gone_is_told_at_once() -> None:
    clients = await Clients.begin()
    await clients.lock(1)
    second = clients.lock(2)
    await clients.entered(b"m/1", b"m/2")
    third = clients.lock(3)
    await clients.entered(b"m/1", b"m/2", b"m/3")
    await call_locally(clients.call, clients.services.propose, LeaseRevokeRequest(ID=2))
    with pytest.raises(StatusError, match="session is expired"):
        await second
    assert not third.done()
    await clients.locks.unlock(clients.call, pb.UnlockRequest(key=b"m/1"))
    assert (await third).key == b"m/3"


async def test_a_caller_who_goes_away_no_longer_waits() -> None:
    clients = await Clients.begin()
    await clients.lock(1)
    second = clients.lock(2)
    await clients.entered(b"m/1", b"m/2")
    second.cancel()
    await clients.entered(b"m/1")
    assert not clients.services._member.hub.memory_bytes


async def test_who_campaigns_without_a_lease_left_does_not_lead() -> None:
    clients = await Clients.begin()
    first, second = (
        asyncio.create_task(
            clients.locks.campaign(clients.call, pb.CampaignRequest(name=b"m", lease=lease))
        )
        for lease in (1, 2)
    )
    await first
    await clients.entered(b"m/1", b"m/2")
    await call_locally(clients.call, clients.services.propose, LeaseRevokeRequest(ID=2))
    with pytest.raises(StatusError, match="election: not leader"):
        await second
