"""Which requests share a log entry, and what proposals may hold in memory."""

import pytest

from tests.harness.in_process.http_api import running_replica
from tests.harness.in_process.v3_outcomes import finished
from tests.harness.waiting import until
from tests.unit._api.v3.services.support import drop_batch_support
from vard_http._api.v3.backend.proposals import Proposer
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import AuthRoleAddRequest
from vard_http._protobuf.fences import hand_back_fence
from vard_http._protobuf.protobuf import encode
from vard_http._replica import ReplicaError
from vard_http._statemachine import REQUEST_NUMBER_BYTES, appliers
from vard_http._statemachine.mvcc.errors import (
    LEASE_NOT_FOUND,
    TIMED_OUT,
    TOO_LARGE,
    TOO_MANY_OPERATIONS,
    TOO_MANY_REQUESTS,
    StatusError,
)
from vard_http._statemachine.mvcc.log import batches, old_limits
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH
from vard_http._statemachine.mvcc.log.commands import KIND_V3
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN

MAX_REQUEST_BYTES = 200_000
LARGE_PUT = pb.PutRequest(b"k", bytes(100_000))
SMALL_PUT = pb.PutRequest(b"k", b"small")
ONE_OF_EACH = (
    pb.LeaseGrantRequest(60, 7),
    pb.PutRequest(b"leased", b"v", lease=7),
    pb.TxnRequest(success=[pb.RequestOp(request_put=SMALL_PUT)]),
    pb.DeleteRangeRequest(b"k"),
    pb.LeaseRevokeRequest(7),
)


class Writer:
    """Proposes requests to a replica, and reports their outcomes and entries."""

    def __init__(self, replica):
        self.replica = replica
        self.memory = MemoryBudget(limit=500_000)
        self._proposer = Proposer(replica, MAX_REQUEST_BYTES, self.memory)
        self._first_index = replica.applied + 1
        self._proposed = 0
        self._outcomes = []

    def propose(self, *requests, peer="client"):
        for request in requests:
            self._proposer.propose(request, peer, self._outcomes.append)
            self._proposed += 1

    async def outcomes(self):
        await until(lambda: len(self._outcomes) == self._proposed)
        return self._outcomes

    def kinds(self):
        """Returns the kinds of the v3 entries that were applied."""
        entries = self.replica.raft.state.log.slice(self._first_index, self.replica.applied + 1)
        commands = [entry.data[REQUEST_NUMBER_BYTES:] for entry in entries]
        return [
            appliers.decode(command).kind
            for command in commands
            if command.startswith(appliers.COMMAND_MARKER)
        ]


@pytest.fixture
async def writer():
    async with running_replica() as replica:
        yield Writer(replica)


@pytest.mark.parametrize("older_member_joins", ["never", "before", "meanwhile"])
async def test_the_writes_of_one_cycle_share_an_entry_if_all_members_can_apply_it(
    writer, older_member_joins
):
    if older_member_joins == "before":
        drop_batch_support(writer.replica)
    writer.propose(*ONE_OF_EACH)
    if older_member_joins == "meanwhile":
        drop_batch_support(writer.replica)
    assert [response.header.revision for response in await writer.outcomes()] == [1, 2, 3, 4, 5]
    assert writer.kinds() == ([KIND_BATCH] if older_member_joins == "never" else [KIND_V3] * 5)


async def test_a_failing_write_does_not_fail_its_batch(writer):
    writer.propose(SMALL_PUT, pb.PutRequest(b"k", lease=7), SMALL_PUT)
    first, failed, last = await writer.outcomes()
    assert (first.header.revision, failed.status, last.header.revision) == (2, LEASE_NOT_FOUND, 3)


@pytest.mark.parametrize("requests", [[SMALL_PUT] * (batches.MAX_WRITES + 1), [LARGE_PUT] * 3])
async def test_a_batch_is_bounded_in_writes_and_bytes(writer, requests):
    writer.propose(*requests)
    await writer.outcomes()
    assert writer.kinds() == [KIND_BATCH] * 2


async def test_a_costly_write_is_proposed_again_alone(writer, monkeypatch):
    monkeypatch.setattr(batches, "WORK_BUDGET_KEYS", 0)
    writer.propose(SMALL_PUT, pb.DeleteRangeRequest(b"a", b"z"), SMALL_PUT)
    *_, deletion = await writer.outcomes()
    assert (deletion.deleted, deletion.header.revision) == (1, 4)
    assert writer.kinds() == [KIND_BATCH, KIND_V3]


@pytest.mark.parametrize("batched", [True, False])
async def test_the_size_limit_counts_the_bytes_of_the_protobuf_request(writer, batched):
    if not batched:
        drop_batch_support(writer.replica)
    overhead = len(encode(LARGE_PUT)) - len(LARGE_PUT.value)
    writer.propose(pb.PutRequest(b"k", bytes(MAX_REQUEST_BYTES - overhead)))
    with pytest.raises(StatusError) as raised:
        writer.propose(pb.PutRequest(b"k", bytes(MAX_REQUEST_BYTES - overhead + 1)))
    assert raised.value.status == TOO_LARGE


@pytest.mark.parametrize("batched", [True, False])
async def test_large_requests_hold_memory_until_they_are_applied(writer, batched):
    if not batched:
        drop_batch_support(writer.replica)
    writer.propose(LARGE_PUT, LARGE_PUT, LARGE_PUT)
    assert 300_000 < writer.memory.used_bytes < 301_000
    with pytest.raises(StatusError) as raised:
        writer.propose(LARGE_PUT)
    assert raised.value.status == TOO_MANY_REQUESTS
    writer.propose(SMALL_PUT)
    await writer.outcomes()
    assert writer.memory.used_bytes == 0


async def test_a_txn_beyond_the_old_limit_on_keys_is_proposed_again_and_applied_once(
    writer, monkeypatch
):
    monkeypatch.setattr(old_limits, "MAX_KEYS", 0)
    read = pb.RequestOp(request_range=pb.RangeRequest(b"a", b"z"))
    writer.propose(SMALL_PUT, pb.TxnRequest(success=[pb.RequestOp(request_put=SMALL_PUT), read]))
    assert finished(await writer.outcomes())[1].header.revision == 3
    assert writer.kinds() == [KIND_BATCH, KIND_TXN]


async def test_a_txn_that_an_older_member_would_reject_stays_out_of_the_log(writer):
    operation = pb.RequestOp(request_txn=pb.TxnRequest())
    drop_batch_support(writer.replica)
    with pytest.raises(StatusError) as raised:
        writer.propose(pb.TxnRequest(success=[operation] * 16_385))
    assert raised.value.status == TOO_MANY_OPERATIONS
    writer.propose(pb.TxnRequest(success=[operation] * 16_384))
    await writer.outcomes()
    assert writer.kinds() == [KIND_V3]


async def test_a_request_that_no_peer_could_receive_is_rejected(writer, monkeypatch):
    monkeypatch.setattr("vard_http._util.sizes.MAX_COMMAND_BYTES", len(LARGE_PUT.value))
    drop_batch_support(writer.replica)
    with pytest.raises(StatusError, match=TOO_LARGE.text):
        writer.propose(LARGE_PUT)


OWN_TXN = pb.TxnRequest(success=[pb.RequestOp(request_put=SMALL_PUT)])


async def test_the_clusters_own_txns_share_a_batch(writer):
    writer.propose(OWN_TXN, OWN_TXN, peer="")

    assert [outcome.header.revision for outcome in await writer.outcomes()] == [2, 3]
    assert writer.kinds() == [KIND_BATCH]


async def test_the_clusters_own_txn_is_applied_once_despite_an_alarm(writer):
    writer.propose(pb.AlarmRequest(action=1, memberID=1, alarm=pb.AlarmType.CORRUPT.value))
    await writer.outcomes()
    writer.propose(OWN_TXN)
    writer.propose(OWN_TXN, peer="")

    _, of_client, own = await writer.outcomes()
    assert isinstance(of_client, StatusError)
    assert own.header.revision == 2


async def test_the_clusters_own_txn_is_not_repeated_if_its_outcome_is_unknown(writer):
    writer.propose(OWN_TXN, peer="")
    ((_, complete, _),) = writer._proposer._take_batches()
    complete(ReplicaError(b"etcdserver: request timed out"))

    assert isinstance((await writer.outcomes())[0], StatusError)


async def test_the_clusters_own_txn_has_the_size_limit_of_requests(writer):
    put = pb.PutRequest(key=b"k", value=bytes(MAX_REQUEST_BYTES))

    with pytest.raises(StatusError, match=TOO_LARGE.text):
        writer.propose(pb.TxnRequest(success=[pb.RequestOp(request_put=put)]), peer="")


async def test_an_account_change_that_a_fence_overtakes_is_not_acknowledged(writer):
    fence = pb.AlarmRequest(pb.AlarmAction.ACTIVATE, hand_back_fence(1), pb.AlarmType.CORRUPT)
    writer.propose(fence, AuthRoleAddRequest(name="late"))
    _, outcome = await writer.outcomes()
    assert str(outcome) == str(TIMED_OUT.error())
