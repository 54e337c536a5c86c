"""Raises v2's index and v3's revision by the clock, before a restored cluster serves.

`vard-http restore` must give the same data on every machine, so it cannot use the time, and two
restores of one file would give out the same counters. It therefore leaves `+OFFSET` in the v2
store. The first member that is ready replaces that by the new counter, and any member applies it.
"""

import asyncio
from functools import partial
from typing import Final

from vard_http._protobuf.messages import AlarmType
from vard_http._replica import ReplicaError, ServerReplica, await_callback
from vard_http._statemachine import ApplierCommand, bump
from vard_http._statemachine.members import RESTORED_COUNTER_PATH
from vard_http._statemachine.mvcc.log.apply import KIND_BUMP
from vard_http._statemachine.v2 import Command, CompareAndSwap, Node, StoreError
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("start")

RETRY_SECONDS: Final = 0.05


async def raise_restored_counters(replica: ServerReplica) -> None:
    """Raises the counters if a restore has asked for that, but no revision that an alarm holds."""
    if isinstance(_next_step(replica), CompareAndSwap):
        await asyncio.sleep(1)  # The restore may have put the counters a second ahead of the clock.
    while (command := _next_step(replica)) is not None:
        try:
            await await_callback(partial(replica.proposals.propose, command))
        except ReplicaError, StoreError:  # Another member may have been faster.
            await asyncio.sleep(RETRY_SECONDS)
            continue
        if isinstance(command, ApplierCommand):
            log.info(
                "raised the restored counters",
                revision=replica.mvcc.revisions.revision,
                v2_index=replica.store.index,
            )


async def raise_revision_after_alarm(replica: ServerReplica) -> None:
    """Raises a restored revision once no CORRUPT alarm holds it, and returns when none is pending.

    A bump normally follows the entry that disarms the alarm. But a crash can lose it, and a member
    of 0.14 proposes none.
    """
    while bump.pending_revision(replica.store, replica.mvcc):
        await asyncio.sleep(RETRY_SECONDS)
        await raise_restored_counters(replica)


def _next_step(replica: ServerReplica) -> Command | ApplierCommand | None:
    """Returns the command that is due. Each has no effect if it is applied late or twice."""
    node = replica.store.peek(RESTORED_COUNTER_PATH)
    if not (isinstance(node, Node) and replica.supports(KIND_BUMP)):
        return None
    stored = node.value or b""
    if stored.startswith(b"+"):
        now_ns = clocks.time_ns()
        highest = max(replica.store.index, replica.mvcc.revisions.revision)
        median_ns = replica.peer_clocks.median(now_ns)
        value = b"%d" % bump.counter_after_restore(highest, median_ns, int(stored))
        return CompareAndSwap(now_ns, RESTORED_COUNTER_PATH, value, prev_index=node.modified)
    counter = int(stored)
    is_frozen = replica.mvcc.alarms.has(AlarmType.CORRUPT)
    is_revision_due = not is_frozen and bump.pending_revision(replica.store, replica.mvcc)
    if replica.store.index < counter or is_revision_due:
        return ApplierCommand(KIND_BUMP, bump.encode(bump.Bump(counter, counter)))
    return None
