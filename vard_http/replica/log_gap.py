"""Closes the gap in a cluster whose v3 store is ahead of its whole log.

The store skips the entries that its rows cover already. A leader's log has all of those, unless the
cluster descends from a member that stopped while it installed a snapshot, and version 0.5 or older
restored that member's backup, or forced it and added members. Such a cluster would drop every write
until its log reached the store's index, so the leader fills the log up to there.
"""

import asyncio
import contextlib
from typing import Final

import structlog

from vard_http.replica.callbacks import await_callback
from vard_http.replica.errors import ReplicaError
from vard_http.replica.start import ServerReplica
from vard_http.statemachine import ApplierCommand, UnsupportedByCluster
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb.messages import TxnRequest

log = structlog.get_logger("start")

POLL_SECONDS: Final = 0.1
BATCH_ENTRIES: Final = 2000


async def close_log_gap(node: ServerReplica) -> None:
    """Return once the log has reached the v3 store; whenever `node` leads before that, fill it.

    The store of a healthy member is ahead only until the member has replayed its log.
    """
    while (missing := node.v3.store.applied - node.applied) > 0:
        if node.is_ready_leader:
            log.warning("the v3 data are ahead of the log: filling it", missing_entries=missing)
            with contextlib.suppress(ReplicaError, UnsupportedByCluster):
                await _append_no_ops(node, min(missing, BATCH_ENTRIES))
                continue
        await asyncio.sleep(POLL_SECONDS)


async def _append_no_ops(node: ServerReplica, count: int) -> None:
    """Commit empty transactions, which every version can apply and which change nothing."""
    command = ApplierCommand(KIND_V3, encode_command(TxnRequest(), node.clock.time_ns(), ""))
    for _ in range(count - 1):
        node.propose_as_leader(command, lambda _: None)
    # The store's outcome for an entry that it skips is a timeout.
    with contextlib.suppress(StatusError):
        await await_callback(lambda done: node.propose_as_leader(command, done))
