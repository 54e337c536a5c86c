"""Tells whether a store that was imported from etcd has had a write since."""

import sys

from vard_http._replica import ServerReplica
from vard_http._statemachine.members import MEMBERS, SYSTEM_PREFIX
from vard_http._statemachine.mvcc.keys.past import last_time
from vard_http._statemachine.v2 import Directory


class FirstWrite:
    """Watches for a change that a return to etcd would lose.

    Logins, compactions, alarms, the members' starts and v2's TTLs are none. Changes of keys, of
    v2's accounts and of the members show in the replicated state, even after a restart. v3's leases
    and accounts carry no time, so they are compared with the first state that this process has had.
    """

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self._v3_at_start: tuple[int, ...] | None = None
        self._had_new_rows = False
        self.has_happened()  # This records the state before any client can change it.

    def has_happened(self) -> bool:
        replica = self._replica
        members = replica.store.peek(MEMBERS)
        if not isinstance(members, Directory):
            return False  # The member still awaits its copy of the data.
        # The import has created this directory at etcd's last index.
        first = members.node.created + 1
        history = replica.store.history
        has_v2_writes = history.start_index > first or any(
            event.action != "expire" and not event.path.startswith(SYSTEM_PREFIX)
            for event in history.since(first)
        )
        return has_v2_writes or replica.cluster.changed_at >= first or self._has_v3_writes()

    def _has_v3_writes(self) -> bool:
        store = self._replica.mvcc
        if store.revisions.is_writing or store.counters.granted or store.counters.revoked:
            return True
        auth = store.auth
        state = (store.revisions.revision, auth.revision, auth.enabled, len(store.leases))
        if self._v3_at_start is None:
            self._v3_at_start = state
            # etcd stores no times, so the imported rows have none.
            self._had_new_rows = last_time(store.revisions, sys.maxsize) > 0
        return self._had_new_rows or state != self._v3_at_start
