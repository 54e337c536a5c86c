"""Runs replicas with their lessors in one event loop."""

import asyncio
import contextlib
from functools import partial

from tests.harness.in_process.replicas import (
    AdjustableClock,
    Network,
    make_replica,
    new_storage,
    start_with_first_as_leader,
    wait_until_ready,
)
from tests.harness.in_process.v3_api import methods_of
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.leases.lease_forwarding import LeaseForwarder
from vard_http._api.v3.leases.lessor import LeaseQuery, Lessor
from vard_http._api.v3.rpc.calls import LocalCall
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf import messages as pb
from vard_http.raft import Settings
from vard_http.raft.messages import TimeoutNow

NO_ELECTIONS = Settings(heartbeat_interval=10, election_timeout=3_600_000)
RENEW = LeaseQuery(7, renew=True)
LONG_DELETE = pb.DeleteRangeRequest(key=b"long apply")


class Member:
    """Runs a replica with the Lease service. While `slow`, applying LONG_DELETE never ends."""

    def __init__(self, directory, number, size, network, members):
        self.clock = AdjustableClock()
        storage = new_storage(directory / str(number), number, size)
        self.replica = make_replica(storage, network, settings=NO_ELECTIONS, clock=self.clock)
        self.confirm_quorum = self.replica.requests.confirm_quorum
        self.host = V3Backend(self.replica, 1 << 20, 1 << 30, MemoryBudget())
        self.lessor = Lessor(self.replica, None)
        self.forwarder = LeaseForwarder(
            self.replica,
            self.lessor,
            lambda target, queries: members[target - 1].forwarder.serve_peer(queries),
        )
        self.methods = methods_of(self.host, self.lessor, self.forwarder)
        self.slow = False
        self.applying = False
        self._apply = self.replica.v3.apply
        self.replica.v3.apply = self._apply_slowly

    def _apply_slowly(self, index, kind, body, **options):
        self.applying = self.slow and LONG_DELETE.key in bytes(body)
        return None if self.applying else self._apply(index, kind, body, **options)

    def has(self, lease):
        return self.host.store.leases.get(lease) is not None

    def propose(self, request):
        outcome = asyncio.get_running_loop().create_future()
        self.host.propose(request, "", outcome.set_result)
        return outcome

    async def grant(self, lease, ttl):
        self.lessor.prepare_grant()
        await self.propose(pb.LeaseGrantRequest(ID=lease, TTL=ttl))

    def resolve(self, *queries):
        results = asyncio.get_running_loop().create_future()
        self.lessor.resolve(queries, results.set_result)
        return results

    def call(self, name, request, user=b""):
        """Calls a method of the Lease service, and returns a future of its first response."""
        call = LocalCall({}, "client", (user,) if user else ())
        method = self.methods[f"/etcdserverpb.Lease/{name}".encode()]
        if name == "LeaseKeepAlive":
            method.open(call).receive(request)
        else:
            method.handle(call, request)
        return call.response

    def age_leases(self, seconds):
        """Advances the leader's lease clock, bypassing its limit for a single step."""
        self.lessor._current_term().clock._time += seconds * 10**9

    def keep_alive(self, lease, user=b""):
        return self.call("LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=lease), user)

    async def close(self):
        self.lessor.close()
        self.forwarder.close()
        self.host.close()
        self.replica.leadership.transfer = partial(asyncio.sleep, 0)
        await self.replica.stop()


@contextlib.asynccontextmanager
async def cluster(directory, size=3):
    """Yields the network, the leader and the other members."""
    network = Network()
    members = []
    members += [Member(directory, n, size, network, members) for n in range(1, size + 1)]
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            if size == 1:
                members[0].replica.start()
                await wait_until_ready(members[0].replica)
            else:
                await start_with_first_as_leader([member.replica for member in members])
            yield network, *members
    finally:
        for member in members:
            await member.close()


async def elect(member, replaced, network=None):
    """Makes `member` the leader. With `network`, `replaced` is partitioned and does not notice."""
    await until(lambda: member.replica.applied == replaced.replica.raft.state.log.last_index)
    if network is not None:
        network.cut = {replaced.replica.me}
    member.replica.raft_loop.receive(replaced.replica.me, TimeoutNow(member.replica.term))
    await until(lambda: member.replica.is_ready_leader)
