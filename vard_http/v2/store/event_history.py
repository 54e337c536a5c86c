"""The last 1000 events (contract 10.3, 10.5), or fewer if they are large."""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final

from vard_http.v2.store.errors import EVENT_INDEX_CLEARED, StoreError
from vard_http.v2.store.event import Event

MAX_HISTORY_EVENTS: Final = 1000

MAX_HISTORY_BYTES: Final = 32 << 20
"""Bytes of paths and values in the events kept: etcd's 1000 if a value has 16 KB, before and after.

Which events stay follows from the events alone, so replicas agree, restored ones too.
"""

_EVENT_INDEX: Final = attrgetter("index")


class EventHistory:
    """The latest events in order of their index. The last one stays whatever its size.

    `size` counts the bytes of paths and values. All that happened from `start_index` on is kept.
    """

    def __init__(self, events: Iterable[Event] = ()) -> None:
        self._events: deque[Event] = deque()
        self._sizes: deque[int] = deque()
        self.size = 0
        self.start_index = 0
        for event in events:
            self.add(event)

    def add(self, event: Event) -> None:
        """Append the event that comes right after the last one."""
        events, node, prev = self._events, event.node, event.prev
        if events:
            # All who were to hear of it have: its body need not be kept beside it.
            events[-1].rendered = None
        else:
            self.start_index = self.start_index or event.index
        events.append(event)
        size = len(event.path)
        if node is not None and node.value:
            size += len(node.value)
        if prev is not None and prev.value:
            size += len(prev.value)
        self._sizes.append(size)
        size += self.size
        while len(events) > MAX_HISTORY_EVENTS or (
            size > MAX_HISTORY_BYTES and events[0] is not event
        ):
            self.start_index = events.popleft().index + 1
            size -= self._sizes.popleft()
        self.size = size

    def since(self, index: int) -> Iterator[Event]:
        """The kept events from `index` on, to be read before the next one is added."""
        events = self._events
        if not events or events[-1].index < index:
            return iter(())
        return islice(events, bisect_left(events, index, key=_EVENT_INDEX), None)

    def scan(self, path: bytes, recursive: bool, since: int, index: int) -> Event | None:
        """The first event from `since` on that a watch of `path` wants, if it has happened.

        Hidden names are not filtered here, and the removal of a directory matches every path that
        merely begins with the directory's, as in etcd. `index` is the store's, for the error.
        Raises StoreError 401 if `since` is older than the history.
        """
        if since < self.start_index:
            cause = b"the requested history has been cleared [%d/%d]" % (self.start_index, since)
            raise StoreError(EVENT_INDEX_CLEARED, cause, index)
        below = path if path.endswith(b"/") else path + b"/"
        for event in self.since(since):
            if event.refresh:
                continue
            if (
                event.path == path
                or (recursive and event.path.startswith(below))
                or (event.removes_directory and path.startswith(event.path))
            ):
                return event
        return None
