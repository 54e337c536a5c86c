"""Queues the events that v2 watchers have yet to receive.

A write only adds its event for each watched path, however many watchers that has. The watchers are
served afterwards, one at a time, so that the caller can stop whenever its time is up. Each then
gets all events that have gathered for its path as one batch.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from vard_http._statemachine.v2.event import Event

BATCH_BYTES: Final = 64 << 10
"""A batch has about this size at most, unless it is a single event."""

_EVENT_OVERHEAD_BYTES: Final = 256


class _Queue(msgspec.Struct):
    """Holds the events of one path, each with its size and whether it is for the path itself."""

    events: deque[tuple[Event, int, bool]]
    size: int = 0


class EventBacklog[W]:
    """Delivers the events of each path in order. Paths take turns, with one batch each."""

    def __init__(
        self,
        watchers_at: Callable[[bytes], list[W]],
        deliver: Callable[[W, Sequence[Event], Sequence[Event]], None],
        drop: Callable[[W], None],
    ) -> None:
        self.size = 0
        """The memory of the queued events. One that is queued for several paths counts for each."""
        self.on_added: Callable[[], None] = self.deliver_all
        """Is called from within the write. An API replaces it, and calls `deliver_next` later."""
        self._watchers_at = watchers_at
        self._deliver = deliver
        self._drop = drop
        self._queues: OrderedDict[bytes, _Queue] = OrderedDict()
        self._recipients: deque[W] = deque()
        """These watchers have yet to receive the current batch."""
        self._batch: Sequence[Event] = ()
        self._exact_events: Sequence[Event] = ()

    def add(self, path: bytes, event: Event, *, is_exact: bool) -> None:
        """Queues an event. Unless `is_exact`, it is only for the recursive watchers of `path`."""
        queue = self._queues.get(path)
        if queue is None:
            queue = self._queues[path] = _Queue(deque())
        size = size_of_event(event)
        queue.events.append((event, size, is_exact))
        queue.size += size
        self.size += size
        self.on_added()

    def deliver_next(self) -> bool:
        """Serves at most one watcher. Returns whether more remains to be done."""
        if not self._recipients and self._queues:
            self._begin_batch()
        if self._recipients:
            self._deliver(self._recipients.popleft(), self._batch, self._exact_events)
        if self._recipients:
            return True
        self._batch = self._exact_events = ()
        return bool(self._queues)

    def deliver_all(self) -> None:
        while self.deliver_next():
            pass

    def drop_largest(self) -> None:
        """Discards the events of the path that has the most, and drops its watchers."""
        path = max(self._queues, key=lambda each: self._queues[each].size)
        self.size -= self._queues.pop(path).size
        for watcher in self._watchers_at(path):
            self._drop(watcher)

    def _begin_batch(self) -> None:
        path, queue = self._queues.popitem(last=False)
        self._recipients.extend(self._watchers_at(path))
        batch: list[Event] = []
        exact_events = []
        batch_bytes = 0
        while queue.events and (not batch or batch_bytes + queue.events[0][1] <= BATCH_BYTES):
            event, size, is_exact = queue.events.popleft()
            batch.append(event)
            batch_bytes += size
            if is_exact:
                exact_events.append(event)
        self._batch = batch
        self._exact_events = batch if len(exact_events) == len(batch) else exact_events
        queue.size -= batch_bytes
        self.size -= batch_bytes
        if queue.events:
            self._queues[path] = queue


def size_of_event(event: Event) -> int:
    """Estimates the size of an event, both in memory and as JSON."""
    size = _EVENT_OVERHEAD_BYTES + 2 * len(event.path)
    for node in (event.node, event.prev):
        if node is not None and node.value:
            size += len(node.value)
    return size
