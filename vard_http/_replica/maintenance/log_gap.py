"""Repairs a cluster whose v3 store is ahead of its whole Raft log.

The v3 store skips the entries that its rows already cover. Normally the leader's log contains all
of those entries. The exception is a cluster that descends from a member which stopped while
installing a snapshot: version 0.5 or older either restored that member's backup, or forced a new
cluster from it and added members. Such a cluster would drop every write until its log reached the
store's index, so the leader fills the log up to that index.
"""

import asyncio
import contextlib
from functools import partial
from typing import Final

from vard_http._protobuf.messages import TxnRequest
from vard_http._replica.callbacks import await_callback
from vard_http._replica.errors import ReplicaError
from vard_http._replica.server_replica import ServerReplica
from vard_http._statemachine import ApplierCommand, UnsupportedByCluster
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._util.logger import Logger

log = Logger("start")

POLL_SECONDS: Final = 0.1
BATCH_ENTRIES: Final = 2000


async def close_log_gap(replica: ServerReplica) -> None:
    """Returns once the log has reached the v3 store, filling the log whenever `replica` leads.

    The store of a healthy member is ahead only until the member has replayed its log.
    """
    async with asyncio.TaskGroup() as tasks:
        filling = tasks.create_task(replica.while_leading(partial(_fill, replica)))
        while _missing_entries(replica) > 0:  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)
        filling.cancel()


def _missing_entries(replica: ServerReplica) -> int:
    return replica.v3.store.applied - replica.applied


async def _fill(replica: ServerReplica) -> None:
    while (missing := _missing_entries(replica)) > 0:
        log.warning("the v3 data are ahead of the log: filling it", missing_entries=missing)
        try:
            await _append_no_ops(replica, min(missing, BATCH_ENTRIES))
        except ReplicaError, UnsupportedByCluster:
            await asyncio.sleep(POLL_SECONDS)


async def _append_no_ops(replica: ServerReplica, count: int) -> None:
    """Commits empty transactions, which change nothing and which every member record allows."""
    command = ApplierCommand(KIND_V3, encode_command(TxnRequest(), replica.clock.time_ns(), ""))
    for _ in range(count - 1):
        replica.proposals.propose_as_leader(command, lambda _: None)
    # The store returns a timeout as the outcome of an entry that it skips.
    with contextlib.suppress(StatusError):
        await await_callback(lambda done: replica.proposals.propose_as_leader(command, done))
