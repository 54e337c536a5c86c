"""A client's write passes one admission check, whichever kind of command carries it."""

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.errors import DENIED
from vard_http._statemachine.mvcc.log import batches, commands
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN

WRITE = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k"))])
SINGLE = commands.encode_command(WRITE, 1, "client")
BATCH = batches.encode_batch([batches.encode_write(WRITE, "client", "")], 1)
BODIES = {
    commands.KIND_V3: SINGLE,
    commands.KIND_ACCESS: commands.encode_user_command("", SINGLE),
    commands.KIND_BOUNDED: commands.encode_user_command("", SINGLE),
    batches.KIND_BATCH: BATCH,
    KIND_TXN: BATCH,
}


@pytest.mark.parametrize("kind", BODIES)
def test_the_check_runs_without_auth_and_alarms_too(kind, monkeypatch):
    def reject(store, user, request):
        raise DENIED.error()

    monkeypatch.setattr(commands, "check_alarms_and_auth", reject)
    applier = V3Applier(MemoryRows())
    outcome = applier.apply(1, kind, BODIES[kind])
    (error,) = outcome if isinstance(outcome, list) else [outcome]
    assert error.status == DENIED
    assert applier.store.revisions.revision == 1
