"""Scripts that bring a cluster into a rare state, and send it every kind of request there.

Unlike those in `scenarios`, they run under the oracle, so they need few expectations of their own.
The seed chooses their order, the requests and the timing.
"""

from tests.simulation.members.situations.crashes import crashes_at_each_moment
from tests.simulation.members.situations.lagging import lagging_members
from tests.simulation.members.situations.leases import lease_races
from tests.simulation.members.situations.locks import lock_queues
from tests.simulation.members.situations.permissions import changing_permissions
from tests.simulation.members.situations.restores import exact_restores
from tests.simulation.members.situations.slices import sliced_requests
from tests.simulation.members.situations.snapshots import installed_snapshots
from tests.simulation.members.situations.storage import full_disks, stored_indexes
from tests.simulation.members.situations.v2_tree import v2_sequences
from tests.simulation.members.situations.watchers import late_watchers

SITUATIONS = (
    v2_sequences,
    sliced_requests,
    late_watchers,
    stored_indexes,
    full_disks,
    crashes_at_each_moment,
    exact_restores,
    lease_races,
    lock_queues,
    installed_snapshots,
    lagging_members,
    changing_permissions,
)
"""Those that enable auth come last."""
