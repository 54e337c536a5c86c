"""Checks that only the cluster's current size raises the NOSPACE alarm."""

import asyncio
import contextlib

import pytest

from tests.harness.in_process.replicas import (
    SLOW_ELECTIONS,
    Network,
    make_replica,
    new_storage,
    start_with_first_as_leader,
)
from tests.harness.tiers import first_in_smoke
from tests.harness.waiting import until
from tests.unit._api.v3.replicas import put, write
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.backend.proposals import Proposer
from vard_http._api.v3.backend.quota import SpaceQuota
from vard_http._api.v3.rpc.calls import LocalCall
from vard_http._api.v3.services.kv import KvService
from vard_http._api.v3.services.limits import ServiceLimits
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._replica import await_callback
from vard_http._statemachine.mvcc.errors import StatusError

QUOTA_BYTES = 10_000
VALUE = bytes(6000)
"""One such value fits into the quota, and two do not."""


class Members:
    """Holds a cluster in which only `follower` checks its quota, and nothing sweeps by itself."""

    def __init__(self, network, replicas):
        self.network = network
        self.leader, _, self.follower = replicas
        proposer = Proposer(self.follower, QUOTA_BYTES, MemoryBudget(limit=1 << 20))
        self.quota = SpaceQuota(self.follower, proposer, QUOTA_BYTES, QUOTA_BYTES)

    async def put_twice(self):
        """Exceeds the quota with two revisions of one key, and returns the second."""
        await put(self.leader, b"k", VALUE)
        revision = await put(self.leader, b"k", VALUE)
        await self.follower.requests.read_barrier()
        return revision

    async def compact(self, revision):
        await write(self.leader, pb.CompactionRequest(revision))

    async def confirm_space(self, request):
        """Returns if the follower accepts `request`. Raises StatusError."""
        await await_callback(lambda done: self.quota.confirm_space(request, done))

    async def write(self, request):
        """Takes the path of a client's write through the follower. Raises StatusError."""

        def start(done):
            if self.quota.has_space(request):
                self.quota.propose(request, "client", done)
            else:
                self.quota.confirm_space(
                    request, lambda error: done(error) if error else start(done)
                )

        await await_callback(start)

    async def alarms(self):
        """Returns the alarms, once the follower has finished its earlier checks."""
        await self.follower.requests.read_barrier()
        await until(lambda: not self.follower.v3.store.revisions.size_includes_compacted)
        await self.follower.requests.read_barrier()
        return (await write(self.follower, pb.AlarmRequest())).alarms


@pytest.fixture
async def members(tmp_path):
    network = Network()
    replicas = [
        make_replica(new_storage(tmp_path / str(me), me, 3), network, settings=SLOW_ELECTIONS)
        for me in (1, 2, 3)
    ]
    async with contextlib.AsyncExitStack() as stack:
        for replica in replicas:
            stack.push_async_callback(replica.stop)
        await start_with_first_as_leader(replicas)
        yield Members(network, replicas)


async def test_writes_through_another_member_raise_the_alarm(members):
    await members.put_twice()
    members.quota.check_growth()
    assert await members.alarms() == [pb.AlarmMember(members.follower.me, pb.AlarmType.NOSPACE)]


async def test_a_member_that_lags_behind_raises_no_alarm_for_a_past_size(members):
    revision = await members.put_twice()
    members.network.cut.add(members.follower.me)
    await members.compact(revision)
    members.quota.check_growth()
    members.network.cut.clear()
    assert await members.alarms() == []


async def test_a_member_that_lags_behind_accepts_a_write_that_fits_by_now(members):
    revision = await members.put_twice()
    members.network.cut.add(members.follower.me)
    await members.compact(revision)
    request = pb.PutRequest(b"small")
    assert not members.quota.has_space(request)
    members.network.cut.clear()
    await members.write(request)
    assert await members.alarms() == []


async def test_a_write_that_does_not_fit_is_rejected_and_raises_the_alarm(members):
    await put(members.leader, b"k", VALUE)
    with pytest.raises(StatusError, match="database space exceeded"):
        await members.confirm_space(pb.PutRequest(b"k", VALUE))
    assert await members.alarms() == [pb.AlarmMember(members.follower.me, pb.AlarmType.NOSPACE)]


async def test_compacted_revisions_raise_no_alarm_before_they_are_swept(members):
    await members.compact(await members.put_twice())
    await members.follower.requests.read_barrier()
    members.quota.check_growth()
    assert await members.alarms() == []


async def test_the_alarm_follows_a_compaction_that_has_freed_too_little(members):
    await put(members.leader, b"other", VALUE)
    await members.compact(await members.put_twice())
    await members.follower.requests.read_barrier()
    members.quota.check_growth()
    assert await members.alarms() == [pb.AlarmMember(members.follower.me, pb.AlarmType.NOSPACE)]


COPY = pb.PutRequest(b"k", ignore_value=True)
NESTED_COPY = pb.RequestOp(request_txn=pb.TxnRequest(success=[pb.RequestOp(request_put=COPY)]))


@pytest.mark.parametrize(
    "make_request",
    first_in_smoke(
        [
            lambda _: COPY,
            lambda _: pb.TxnRequest(success=[NESTED_COPY]),
            lambda number: pb.PutRequest(b"%d" % number, bytes(100)),
            lambda number: pb.LeaseGrantRequest(60, number),
        ]
    ),
    ids=["ignore_value", "nested ignore_value", "put", "lease"],
)
async def test_concurrent_writes_fill_the_quota_without_exceeding_it(members, make_request):
    await members.write(pb.PutRequest(b"k"))
    # The value grows only after the copies have arrived.
    requests = [pb.PutRequest(b"k", bytes(1000)), *map(make_request, range(1, 200))]
    await asyncio.gather(*map(members.write, requests), return_exceptions=True)
    assert QUOTA_BYTES - 1500 < members.follower.v3.store.size <= QUOTA_BYTES
    assert await members.alarms()


@pytest.mark.parametrize("compares", first_in_smoke([0, 1025]), ids=["small Txn", "large Txn"])
async def test_writes_that_waited_for_their_permission_do_not_exceed_the_quota(members, compares):
    for request in (
        admin.AuthUserAddRequest(name="root"),
        admin.AuthUserGrantRoleRequest(user="root", role="root"),
        admin.AuthEnableRequest(),
    ):
        await members.write(request)
    member = V3Backend(members.follower, 1 << 20, QUOTA_BYTES, MemoryBudget(limit=1 << 30))
    with contextlib.closing(member):
        waiting_reads = []
        member.read = waiting_reads.append
        authorizer = Authorizer(member)
        executor = RequestExecutor(member, authorizer)
        kv = KvService(member, authorizer, executor, ServiceLimits(txn_ops=2000))
        operation = pb.RequestOp(request_put=pb.PutRequest(b"k", bytes(350)))
        calls = [LocalCall({}, "client") for _ in range(35)]
        for call in calls:
            kv.txn(call, pb.TxnRequest([pb.Compare(key=b"absent")] * compares, [operation]))
        await until(lambda: len(waiting_reads) == len(calls))
        disable = admin.AuthDisableRequest()
        await await_callback(lambda done: member.propose(disable, "client", done, "root"))
        for caught_up in waiting_reads:
            caught_up(None)
        await asyncio.gather(*(call.response for call in calls), return_exceptions=True)
        assert QUOTA_BYTES - 1500 < member.store.size <= QUOTA_BYTES


async def test_writes_that_add_less_than_they_might_are_all_accepted(members):
    await members.write(pb.PutRequest(b"k"))
    await asyncio.gather(*(members.write(COPY) for _ in range(50)))
    assert await members.alarms() == []


async def test_a_role_cannot_outgrow_its_record(members, monkeypatch):
    monkeypatch.setattr("vard_http._api.v3.backend.quota.MAX_ACCOUNT_BYTES", QUOTA_BYTES)
    await members.write(admin.AuthRoleAddRequest("r"))
    await members.write(admin.AuthRoleGrantPermissionRequest("r", admin.Permission(key=VALUE)))
    another = admin.Permission(key=b"k", range_end=VALUE)
    with pytest.raises(StatusError, match="a user or role may have"):
        await members.write(admin.AuthRoleGrantPermissionRequest("r", another))
