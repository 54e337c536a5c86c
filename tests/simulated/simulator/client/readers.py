"""Applications that follow keys, and compare what they get with the history."""

import contextlib

from tests.simulated.simulator.client.application import Application
from tests.simulated.simulator.client.cancelling import Cancelled
from tests.simulated.simulator.client.scene import DATA, QUIET


class Watcher(Application):
    """Watches keys that change all the time. After a gap it opens another watch."""

    prefix = DATA

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._start = None
        """The index after which the open watch delivers events."""
        self._events = []
        self._first_history = 0
        """The watch belongs to the cluster with this number, or to a later one."""

    async def work(self):
        self._start = None
        self._first_history = len(self.scene.histories) - 1
        options = {2: {"recursive": True, "on_gap": "raise"}, 3: {"prefix": True}}
        gaps = (self.scene.v3.Compacted, self.scene.errors.EventIndexCleared)
        async with self.client.watch(self.prefix, **options[self.scene.plan.api]) as watch:
            self._start = watch.index
            self._events = []
            try:
                while True:
                    with contextlib.suppress(Cancelled):
                        await self.call(self._take_event(watch))
            except gaps as gap:
                self.trace(f"has a gap: {gap}")
                self.count("gap")
                self.require(not self.scene.plan.is_calm, "watches_are_exact", f"needless: {gap}")
            except self.scene.errors.ClientError as error:
                self.require(False, "watches_are_exact", f"it has not outlasted {error!r}")

    def has_recovered(self, since):
        changes = self.scene.history.changes(self.prefix)
        awaited = next((each for each in changes if each.seconds >= since), None)
        if self._start is None or awaited is None:
            return False
        has_started_later = self._start >= awaited.revision and not self._may_have_changed_cluster()
        return (
            awaited[:3] in self._events or has_started_later or self._cannot_tell_clusters_apart()
        )

    async def _take_event(self, watch):
        event = await anext(watch)
        if self.scene.plan.api == 3:
            value = None if event.deleted else event.kv.text
            self._events.append((event.kv.revision, event.kv.name, value))
        else:
            self._events.append((event.node.modified_index, event.node.key, event.node.value))
        self.count("event")
        histories = self.scene.histories[self._first_history :]
        if not any(map(self._is_exact_in, histories)):
            details = f"after {self._start} it got {self._events[-3:]}"
            self.require(self._cannot_tell_clusters_apart(), "watches_are_exact", details)

    def _is_exact_in(self, history):
        expected = [
            each[:3] for each in history.changes(self.prefix) if each.revision > self._start
        ]
        return self._events == expected[: len(self._events)]

    def _may_have_changed_cluster(self):
        return self._first_history < len(self.scene.histories) - 1 and not self._events

    def _cannot_tell_clusters_apart(self):
        """The manual states this limit: the ID is the same, and no past key can be compared."""
        plan = self.scene.plan
        later = self.scene.histories[self._first_history + 1 :]
        return any(each.has_same_id for each in later) and (plan.api == 2 or plan.compaction)


class QuietWatcher(Watcher):
    """Watches keys that change only at the end, so its position falls behind the compaction."""

    prefix = QUIET


class Mirror(Application):
    """Keeps a mirror open."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._mirror = None
        self._checked = None

    async def work(self):
        async with self.client.mirror(DATA) as self._mirror:
            try:
                while True:
                    self.sample()
                    with contextlib.suppress(Cancelled):
                        await self.call(self._mirror.wait())
            except self.scene.errors.ClientError as error:
                self.require(False, "recovery", f"it has not outlasted {error!r}")

    def has_recovered(self, since):
        changes = self.scene.history.changes(DATA)
        recent = {each.value for each in changes if each.seconds >= since}
        return self._mirror is not None and not recent.isdisjoint(self._mirror.values())

    def sample(self):
        if self._mirror is None:
            return
        revision = self._mirror.revision
        values = dict(self._mirror.items())
        if (revision, values) != self._checked:
            states = (each.values_at(DATA, revision) for each in reversed(self.scene.histories))
            self.require(values in states, "mirrors_show_real_states", f"{values} at {revision}")
            self._checked = (revision, values)
            self.count("mirrored state")
