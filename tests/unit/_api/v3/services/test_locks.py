"""The queue behind locks and elections, including waiters that lose a lease."""

import asyncio

import pytest

from tests.harness.in_process.v3_api import FakeMember, Services
from vard_http._api.v3.rpc.calls import LocalCall, call_locally
from vard_http._api.v3.services.locks import LockService
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import LeaseGrantRequest, LeaseRevokeRequest, RangeRequest
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.keyvalue import key_of


class Clients:
    """Competes for the name "m" on a fake member. Each lease id stands for one client."""

    def __init__(self):
        self.member = FakeMember()
        self._services = Services(self.member)
        self._locks = LockService(self._services.kv, self._services.watch, self._services.lease)
        self._call = LocalCall({}, "client")

    async def grant(self, lease):
        request = LeaseGrantRequest(ID=lease, TTL=60)
        await call_locally(self._call, self._services.lease.grant, request)

    async def revoke(self, lease):
        request = LeaseRevokeRequest(ID=lease)
        await call_locally(self._call, self._services.executor.propose, request)

    def lock(self, lease):
        request = pb.LockRequest(name=b"m", lease=lease)
        return asyncio.create_task(self._locks.lock(self._call, request))

    async def unlock(self, key):
        await self._locks.unlock(self._call, pb.UnlockRequest(key=key))

    def campaign(self, lease):
        request = pb.CampaignRequest(name=b"m", lease=lease)
        return asyncio.create_task(self._locks.campaign(self._call, request))

    async def wait_for_queue(self, *keys):
        """Waits until exactly these keys are queued."""
        request = RangeRequest(key=b"m/", range_end=b"m0")
        while True:
            response = await call_locally(self._call, self._services.kv.range, request)
            if tuple(key_of(kv) for kv in response.kvs) == keys:
                return


@pytest.fixture
async def clients():
    clients = Clients()
    for lease in (1, 2, 3):
        await clients.grant(lease)
    return clients


async def test_clients_get_the_lock_in_order(clients):
    assert (await clients.lock(1)).key == b"m/1"
    second = clients.lock(2)
    await clients.wait_for_queue(b"m/1", b"m/2")
    third = clients.lock(3)
    await clients.wait_for_queue(b"m/1", b"m/2", b"m/3")
    assert (await clients.lock(1)).key == b"m/1"  # The holder may lock again.
    await clients.unlock(b"m/1")
    assert (await second).key == b"m/2"
    assert not third.done()
    await clients.unlock(b"m/2")
    assert (await third).key == b"m/3"


async def test_a_waiter_fails_as_soon_as_its_lease_is_revoked(clients):
    await clients.lock(1)
    second = clients.lock(2)
    await clients.wait_for_queue(b"m/1", b"m/2")
    third = clients.lock(3)
    await clients.wait_for_queue(b"m/1", b"m/2", b"m/3")
    await clients.revoke(2)
    with pytest.raises(StatusError, match="session is expired"):
        await second
    assert not third.done()
    await clients.unlock(b"m/1")
    assert (await third).key == b"m/3"


async def test_a_cancelled_call_leaves_the_queue(clients):
    await clients.lock(1)
    second = clients.lock(2)
    await clients.wait_for_queue(b"m/1", b"m/2")
    second.cancel()
    await clients.wait_for_queue(b"m/1")
    assert not clients.member.hub.memory_bytes


async def test_a_candidate_whose_lease_is_revoked_is_not_elected(clients):
    first = clients.campaign(1)
    second = clients.campaign(2)
    await first
    await clients.wait_for_queue(b"m/1", b"m/2")
    await clients.revoke(2)
    with pytest.raises(StatusError, match="election: not leader"):
        await second
