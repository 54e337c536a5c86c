"""Scripted cases that bring a cluster into a rare state, and send it every kind of request there.

Unlike those in `scenarios`, they run under the oracle, so they need few expectations of their own.
The seed chooses their order, the requests and the timing. `situation` has their script, and each
other module has suites.
"""

from tests.simulated.simulator.members.situations import (
    crashes,
    lagging,
    leases,
    locks,
    permissions,
    restores,
    slices,
    snapshots,
    storage,
    v2_tree,
    watchers,
)

CASES = (
    *v2_tree.CASES,
    *slices.CASES,
    *watchers.CASES,
    *storage.CASES,
    *crashes.CASES,
    *restores.CASES,
    *leases.CASES,
    *locks.CASES,
    *snapshots.CASES,
    *lagging.CASES,
    *permissions.CASES,
)
"""The suites that enable auth come last."""
