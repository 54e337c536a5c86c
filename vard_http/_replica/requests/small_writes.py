"""Lets small writes pass those that wait for room in the log.

While a snapshot lags behind the log, proposals wait in the order of their arrival, and large values
can wait for seconds. A lock or a heartbeat adds next to nothing to the log, so it goes ahead. That
breaks no promise: writes that wait together are concurrent, and the cluster's own writes that
depend on each other are proposed one after the other.
"""

from collections.abc import Iterable
from typing import Final

from vard_http.raft import NORMAL, Proposal

SMALL_WRITES_BYTES: Final = 16 << 10
"""Each sync of a full log may add this much to it.

Those syncs take turns with the snapshot's, which make room for many times as much.
"""


def choose_small_writes(waiting: Iterable[Proposal], max_bytes: int) -> list[Proposal]:
    """Returns the smallest of the `waiting` proposals, as many as fit into `max_bytes`."""
    chosen = []
    size = 0
    for proposal in sorted(waiting, key=lambda each: len(each.data)):
        size += len(proposal.data)
        if size > max_bytes:
            break
        if proposal.kind == NORMAL:
            chosen.append(proposal)
    return chosen
