"""Registers v2 watchers and delivers events to them (v2 contract 10.2, 10.4, 10.6)."""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Sequence

import msgspec

from vard_http._statemachine.v2.backlog import EventBacklog
from vard_http._statemachine.v2.event import Event
from vard_http._statemachine.v2.tree import Directory, locate, split

Deliver = Callable[[Sequence[Event]], bool]
"""Receives one or more events. It returns False if the watcher must be dropped."""

GapCallback = Callable[[], None]
"""The hub calls this when it drops a watcher that may have missed events."""


class Watcher(msgspec.Struct, eq=False):
    """One client's watch of one path.

    It ignores events before the index `since`. Without `stream` it receives a single event. `hub`
    is set for as long as the watcher is registered.
    """

    path: bytes
    recursive: bool
    stream: bool
    since: int
    deliver: Deliver | None
    on_gap: GapCallback | None
    hub: WatcherHub | None = None
    owner: object = None
    """The API may keep here what it knows about the client."""
    on_removed: Callable[[], object] | None = None

    def cancel(self) -> None:
        """Unregisters the watcher. It does nothing if the watcher is not registered."""
        if self.hub is not None:
            self.hub.remove(self)


class WatcherHub:
    """Finds the watchers for an event and notifies them in registration order.

    A watcher whose `deliver` raises is dropped, like one that returns False. The exception goes to
    `on_error` and never reaches the writer.
    """

    def __init__(self) -> None:
        self._watchers: dict[bytes, dict[Watcher, None]] = {}
        """Maps each path to its watchers. The inner dictionary serves as an ordered set."""
        self._sorted_paths: list[bytes] = []
        """Has the same paths, so that those below a directory are found without a scan."""
        self._path_lengths: Counter[int] = Counter()
        """Counts the watched paths of each length, so `notify` can skip most prefixes."""
        self.count = 0
        self.backlog = EventBacklog(self._list_watchers_at, self._deliver_batch, self._drop)
        self.on_error: Callable[[Exception], None] = lambda _: None

    def list_watchers(self) -> list[Watcher]:
        return [watcher for at_path in self._watchers.values() for watcher in at_path]

    def add(self, watcher: Watcher) -> None:
        watcher.hub = self
        if watcher.path not in self._watchers:
            self._watchers[watcher.path] = {}
            insort(self._sorted_paths, watcher.path)
            self._path_lengths[len(watcher.path)] += 1
        self._watchers[watcher.path][watcher] = None
        self.count += 1

    def remove(self, watcher: Watcher) -> None:
        """Unregisters a watcher.

        Its callbacks are cleared, because their owner may refer to the watcher and form a cycle.
        """
        at_path = self._watchers[watcher.path]
        del at_path[watcher]
        if not at_path:
            del self._watchers[watcher.path]
            del self._sorted_paths[bisect_left(self._sorted_paths, watcher.path)]
            self._path_lengths[len(watcher.path)] -= 1
            if not self._path_lengths[len(watcher.path)]:
                del self._path_lengths[len(watcher.path)]
        watcher.hub = None
        watcher.deliver = watcher.on_gap = watcher.owner = None
        self.count -= 1
        on_removed, watcher.on_removed = watcher.on_removed, None
        if on_removed is not None:
            on_removed()

    def deliver_from_history(self, watcher: Watcher, event: Event) -> None:
        """Delivers a past event to an unregistered watcher, which receives no other."""
        deliver = watcher.deliver
        watcher.deliver = None
        if deliver is not None:
            self._deliver(deliver, (event,))

    def notify(self, event: Event) -> None:
        """Notifies the watchers of the event's path and the recursive watchers of its ancestors.

        Watchers above a hidden name (one that starts with `_`) are skipped. A prefix is built only
        if some watched path has its length, because all prefixes of a path with thousands of
        segments would add up to megabytes.
        """
        path = event.path
        lengths = self._path_lengths
        last_hidden = path.rfind(b"/_")
        if last_hidden < 0:
            self._notify_at(b"/", event, deleted=False)
        end = path.find(b"/", 1)
        while end > 0:
            if end > last_hidden and end in lengths:
                self._notify_at(path[:end], event, deleted=False)
            end = path.find(b"/", end + 1)
        self._notify_at(path, event, deleted=False)

    def notify_below(self, event: Event, removed: Directory) -> None:
        """Notifies the watchers of the paths that existed below a removed directory."""
        for path in self._paths_below(event.path):
            names = split(path[len(event.path) :])
            if locate(removed, names)[1] == len(names):
                self._notify_at(path, event, deleted=True)

    def notify_missed(self, event: Event) -> None:
        """Notifies watchers of an event that this member learned of from a snapshot.

        The content of a removed directory is no longer known, so all watchers below it are
        notified.
        """
        if event.removes_directory:
            for path in self._paths_below(event.path):
                self._notify_at(path, event, deleted=True)
        self.notify(event)

    def drop_watchers_with_gap(self, before: int) -> None:
        """Drops the watchers that may have missed an event before the index `before`."""
        self.backlog.deliver_all()
        for watcher in self.list_watchers():
            if watcher.since < before:
                self._drop(watcher)

    def _drop(self, watcher: Watcher) -> None:
        on_gap = watcher.on_gap
        if on_gap is not None:  # It is None if an earlier callback has just cancelled the watcher.
            self.remove(watcher)
            try:
                on_gap()
            except Exception as error:
                self.on_error(error)

    def _list_watchers_at(self, path: bytes) -> list[Watcher]:
        return list(self._watchers.get(path, ()))

    def _paths_below(self, directory: bytes) -> list[bytes]:
        paths = self._sorted_paths
        # The byte after "/" is "0".
        return paths[bisect_left(paths, directory + b"/") : bisect_left(paths, directory + b"0")]

    def _notify_at(self, path: bytes, event: Event, *, deleted: bool) -> None:
        if path in self._watchers:
            self.backlog.add(path, event, is_exact=deleted or path == event.path)

    def _deliver_batch(
        self, watcher: Watcher, all_events: Sequence[Event], exact_events: Sequence[Event]
    ) -> None:
        """Passes a watcher its part of a batch. One that is not recursive gets `exact_events`."""
        events = all_events if watcher.recursive else exact_events
        if events and events[0].index < watcher.since:
            events = [event for event in events if event.index >= watcher.since]
        deliver = watcher.deliver  # It is None if the watcher was cancelled meanwhile.
        if not events or deliver is None:
            return
        if not watcher.stream:
            self.remove(watcher)
            self._deliver(deliver, events if len(events) == 1 else events[:1])
        elif not self._deliver(deliver, events):
            watcher.cancel()

    def _deliver(self, deliver: Deliver, events: Sequence[Event]) -> bool:
        try:
            return deliver(events)
        except Exception as error:
            self.on_error(error)
            return False
