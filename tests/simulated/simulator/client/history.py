"""Records every change that a member applies, apart from anything that the client is told."""

from typing import NamedTuple

from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import decode

_V2_KEYS = b"/1"
"""v2's store has the clients' keys below this directory."""


class Change(NamedTuple):
    revision: int
    key: str
    value: str | None
    """None for a deletion."""
    created: int
    seconds: float
    """When the first member applied it."""


class History:
    """Has the changes of one cluster in one API. A cluster that replaces it gets another."""

    def __init__(self):
        self._by_revision = {}
        self.latest = {}
        """The last change of each key that exists."""
        self.deletions = {}
        """The change that has deleted a key, by that key and the revision of its creation."""
        self.has_same_id = False
        """If so, the cluster has the ID of the one before."""
        self.replaced_at = None

    def record(self, changes):
        if not changes or changes[0].revision in self._by_revision:
            return
        self._by_revision[changes[0].revision] = changes
        for change in changes:
            if change.value is not None:
                self.latest[change.key] = change
            elif deleted := self.latest.pop(change.key, None):
                self.deletions[change.key, deleted.created] = change

    def changes(self, prefix):
        """Returns the changes of the keys that begin with `prefix`, in order."""
        revisions = self._by_revision.values()
        return [each for changes in revisions for each in changes if each.key.startswith(prefix)]

    def values_at(self, prefix, revision):
        """Returns the values at `revision`, by the part of their keys that follows `prefix`."""
        changes = [each for each in self.changes(prefix) if each.revision <= revision]
        values = {each.key.removeprefix(prefix): each.value for each in changes}
        return {name: value for name, value in values.items() if value is not None}


def record_v2(world, release, record):
    """Calls `record` with the changes of each v2 event. Directories and refreshes have none."""
    history_class = release.module("_statemachine.v2.event_history").EventHistory
    add = history_class.add

    def add_and_record(history, event):
        node = event.node or event.prev
        if event.path.startswith(_V2_KEYS) and not event.refresh and node.value is not None:
            key = event.path.removeprefix(_V2_KEYS).decode()
            value = event.node and event.node.value.decode()
            record([Change(event.index, key, value, node.created, world.seconds)])
        add(history, event)

    world.patch.setattr(history_class, "add", add_and_record)


def record_v3(world, release, record):
    """Calls `record` with the changes of each v3 revision."""
    applier_class = release.module("_statemachine.mvcc.log.apply").V3Applier
    take_changes = applier_class._take_changes

    def change_of(row):
        kv = decode(KeyValue, row.kv)
        value = None if row.deleted else kv.value.decode()
        return Change(row.revision, kv.key.decode(), value, kv.create_revision, world.seconds)

    def take_and_record(applier):
        rows = take_changes(applier)
        record([change_of(row) for row in rows])
        return rows

    world.patch.setattr(applier_class, "_take_changes", take_and_record)
