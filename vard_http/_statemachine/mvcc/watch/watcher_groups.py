"""Records which watchers are synced, in groups that get the same events.

Events are matched and encoded once for a group, however many watchers it has. Dicts whose values
are None serve as ordered sets.
"""

from collections.abc import Iterator, Sequence

from vard_http._statemachine.mvcc.watch.watcher import RangeWatcher, Subscription
from vard_http._statemachine.mvcc.watch.watcher_index import WatcherIndex


class WatcherGroup:
    """Holds the watchers with one subscription, on any streams."""

    __slots__ = ("subscription", "synced", "unsynced")

    def __init__(self, subscription: Subscription) -> None:
        self.subscription = subscription
        self.synced: dict[RangeWatcher, None] = {}
        self.unsynced: dict[RangeWatcher, None] = {}
        """The watcher that has waited longest is first."""


class WatcherGroups:
    """Holds all watchers of a member. Its loops over watchers make no calls, for speed."""

    def __init__(self) -> None:
        self._groups: dict[Subscription, WatcherGroup] = {}
        self.synced: WatcherIndex[WatcherGroup] = WatcherIndex()
        """The groups that have a synced watcher."""
        self.unsynced: dict[WatcherGroup, None] = {}
        """The groups that have an unsynced watcher. The one that has waited longest is first."""
        self.current: dict[WatcherGroup, None] = {}
        """Those of `unsynced` that may have a watcher which is not replaying, in the same order."""
        self.watcher_count = 0

    def __iter__(self) -> Iterator[WatcherGroup]:
        return iter(self._groups.values())

    def is_unsynced(self, watcher: RangeWatcher) -> bool:
        group = self._groups.get(watcher.subscription)
        return group is not None and watcher in group.unsynced

    def add(self, watcher: RangeWatcher, *, synced: bool) -> None:
        group = self._groups.setdefault(watcher.subscription, WatcherGroup(watcher.subscription))
        watcher.subscription = group.subscription  # Sharing it saves memory.
        self.watcher_count += 1
        if synced:
            group.synced[watcher] = None
        else:
            group.unsynced[watcher] = None
            watcher.stream.unsynced_count += 1
        self._update(group)

    def remove(self, watcher: RangeWatcher) -> None:
        group = self._groups[watcher.subscription]
        self.watcher_count -= 1
        if watcher in group.synced:
            del group.synced[watcher]
        else:
            del group.unsynced[watcher]
            watcher.stream.unsynced_count -= 1
        self._update(group)
        if not group.synced and not group.unsynced:
            del self._groups[watcher.subscription]

    def postpone(
        self, group: WatcherGroup, watchers: Sequence[RangeWatcher], revision: int
    ) -> None:
        """Makes synced watchers unsynced. They have received everything before `revision`."""
        if len(watchers) == len(group.synced):
            group.unsynced |= group.synced
            group.synced.clear()
        else:
            for watcher in watchers:
                group.unsynced[watcher] = group.synced.pop(watcher)
        for watcher in watchers:
            watcher.stream.unsynced_count += 1
            if watcher.next_revision < revision:
                watcher.next_revision = revision
        self._update(group)

    def advance(
        self, group: WatcherGroup, watchers: Sequence[RangeWatcher], revision: int, *, synced: bool
    ) -> None:
        """Records that unsynced watchers have received everything up to `revision`.

        They and their group move to the back of the queues.
        """
        for watcher in watchers:
            if watcher not in group.unsynced:
                continue  # Its stream has been closed meanwhile.
            del group.unsynced[watcher]
            watcher.next_revision = revision + 1
            if synced:
                watcher.is_behind = False
                watcher.is_replaying = False
                group.synced[watcher] = None
                watcher.stream.unsynced_count -= 1
            else:
                group.unsynced[watcher] = None
        self.unsynced.pop(group, None)
        self.current.pop(group, None)
        self._update(group)
        for stream in {each.stream: None for each in watchers if each.stream.awaits_progress}:
            stream.send_progress_if_synced()

    def _update(self, group: WatcherGroup) -> None:
        """Lists a group where it now belongs. Clearing an empty dict frees its table."""
        subscription = group.subscription
        if group.synced:
            self.synced.add(group, subscription.key, subscription.range_end)
        elif group in self.synced:
            self.synced.remove(group, subscription.key, subscription.range_end)
            group.synced.clear()
        if group.unsynced:
            self.unsynced[group] = None
            self.current[group] = None
        else:
            self.current.pop(group, None)
            self.unsynced.pop(group, None)
            group.unsynced.clear()
