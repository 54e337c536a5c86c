"""Tells from the replicated state whether it has had a write since it was imported from etcd.

A write is what a return to etcd would lose. Logins, compactions, alarms, the members' starts and
v2's TTLs are none.
"""

from vard_http._statemachine.members import IMPORTED_V3_PATH, SYSTEM_PREFIX
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.protocol import Cluster
from vard_http._statemachine.v2 import Node, Store


def summarize_v3(store: MvccStore) -> bytes:
    """Returns a value that changes with the keys, the accounts and the leases. It is a format."""
    auth = store.auth
    leases = sum(lease.id for lease in store.leases)
    return b"%d %d %d %d" % (store.revisions.revision, auth.revision, auth.enabled, leases)


def has_had_write(v2: Store, v3: MvccStore, cluster: Cluster) -> bool:
    if not cluster.members:
        return False  # The member still awaits its copy of the data.
    imported = v2.peek(IMPORTED_V3_PATH)
    if not isinstance(imported, Node):
        return True  # An earlier release has imported the data, or it was restored since.
    first = imported.created + 1
    has_v2_writes = v2.history.start_index > first or any(
        event.action != "expire" and not event.path.startswith(SYSTEM_PREFIX)
        for event in v2.history.since(first)
    )
    return has_v2_writes or cluster.changed_at >= first or imported.value != summarize_v3(v3)
