"""Makes a leader delete the entries that a stopped follower needs, so that it sends a snapshot."""

import re

from tests.harness.clients.load import fill
from tests.harness.clients.v2 import applied_state, wait_until
from vard_http._replica.settings import CATCH_UP_ENTRIES

SNAPSHOT_COUNT = 500
"""The members must run with this --snapshot-count."""


def truncate_log(leader):
    """Returns when no entry from before the call is left on the leader's disk.

    The snapshot and the deletion follow the writes in the background. Until they have ended,
    the leader would send the entries.
    """
    last_index = applied_state(leader).raft_index
    # Pipelined v2 writes are the cheapest way to add entries.
    fill(leader, "filler", CATCH_UP_ENTRIES + 2 * SNAPSHOT_COUNT)
    wait_until(lambda: _first_stored_index(leader) > last_index + 1, "the log is truncated")


def _first_stored_index(server):
    indexes = re.findall(r"log compacted.*first_index\W+(\d+)", server.log())
    return int(indexes[-1]) if indexes else 0
