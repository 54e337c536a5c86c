"""Computes the expected state, events and responses from the committed log."""

from typing import NamedTuple

from tests.simulation.durability import require
from tests.unit.statemachine.mvcc.rows import MemoryRows
from tests.unit.storage.in_memory import MemoryDatabase
from vard_http.pb import messages as pb
from vard_http.pb.protobuf import decode
from vard_http.statemachine import ServerMachine, replay
from vard_http.statemachine.key_history import HistoryApplier
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.statemachine.mvcc.watch.events import encode_event
from vard_http.statemachine.v2 import digest_in_slices
from vard_http.storage.key_history import SqliteKeyHistory

USER_KEYS = b"/1/"

DIGEST_INTERVAL = 16
"""A difference lasts, so it is enough to compare all of v2 at every so many indexes."""


def summarize_v2(machine, index):
    """Leaves out v3, which may be ahead of the log after a restart."""
    digest = "" if index % DIGEST_INTERVAL else "".join(digest_in_slices(machine.image()))
    return machine.store.index, machine.clients.size, digest


class V3Summary(NamedTuple):
    revision: int
    leases: set

    @classmethod
    def of(cls, store):
        return cls(store.revisions.revision, {lease.id for lease in store.leases})


class V3Reference(V3Applier):
    """`keys` and `events` are by revision, and `summaries` by log index."""

    def __init__(self):
        super().__init__(MemoryRows())
        self.keys = {1: {}}
        self.events = {}
        self.summaries = {0: V3Summary.of(self.store)}

    @property
    def revision(self):
        return self.store.revisions.revision

    def apply(self, index, kind, body):
        before = self.revision
        while (response := super().apply(index, kind, body)) is None:
            pass  # A long command takes several slices.
        self.summaries[index] = V3Summary.of(self.store)
        if self.revision > before:
            for row in self.store.revisions.since(before + 1):
                self._record(row.revision, encode_event(row, None))
        return response

    def _record(self, revision, encoded):
        self.events.setdefault(revision, []).append(encoded)
        if revision not in self.keys:
            self.keys[revision] = dict(self.keys[revision - 1])
        event = decode(pb.Event, encoded)
        key = decode(pb.KeyValue, event.kv).key
        if event.type == pb.EventType.DELETE:
            del self.keys[revision][key]
        else:
            self.keys[revision][key] = event.kv

    def range(self, revision, start, end):
        return [kv for key, kv in sorted(self.keys[revision].items()) if start <= key < end]


class Reference:
    """Applies each committed entry once, in order, without snapshots or restarts."""

    def __init__(self):
        self.index = 0
        self.v3 = V3Reference()
        self.machine = ServerMachine((self.v3, HistoryApplier(SqliteKeyHistory(MemoryDatabase()))))
        self.v2_events = {}
        """The JSON that a watcher of all keys must receive, by etcd index."""
        self.expired = 0

    @property
    def digest(self):
        return summarize_v2(self.machine, self.index)

    def apply(self, entry):
        store = self.machine.store
        before = store.index
        replay(self.machine, entry)
        self.index = entry.index
        for event in store.history.since(before + 1):
            if event.path.startswith(USER_KEYS) and not event.refresh:
                self.v2_events[event.index] = event.to_json()
            if event.action == "expire":
                self.expired += 1
                require(0 < event.prev.expires <= event.now, "nothing_expires_early", event)
