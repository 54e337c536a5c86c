"""Retains the latest events for watches with a waitIndex (v2 contract 10.3, 10.5).

It retains 1000 events, as etcd does, or fewer if they are large.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final

from vard_http._statemachine.v2.errors import EVENT_INDEX_CLEARED, StoreError
from vard_http._statemachine.v2.event import Event

MAX_HISTORY_EVENTS: Final = 1000

MAX_HISTORY_BYTES: Final = 32 << 20
"""Limits the paths and values in the history. It fits 1000 overwrites of 16 KB values.

Which events are retained depends only on the events, so all members agree, even after a restore
from a snapshot.
"""

_EVENT_INDEX: Final = attrgetter("index")


class EventHistory:
    """Holds the latest events in index order.

    The newest event is retained regardless of its size. `size` counts the bytes of paths and
    values. Every event from `start_index` on is present.
    """

    def __init__(self, events: Iterable[Event] = (), index: int = 0) -> None:
        """Begins with the `events` that lead up to `index`. There may be none, after a restore."""
        self._events: deque[Event] = deque()
        self._sizes: deque[int] = deque()
        self.size = 0
        self.start_index = 0
        for event in events:
            self.add(event)
        if index and not self._events:
            self.start_index = index + 1

    def add(self, event: Event) -> None:
        """Appends the next event, and evicts the oldest ones if a limit is exceeded."""
        events = self._events
        node = event.node
        prev = event.prev
        if not events:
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
        """Returns the retained events from `index` on.

        The iterator is invalid after the next `add`.
        """
        events = self._events
        if not events or events[-1].index < index:
            return iter(())
        return islice(events, bisect_left(events, index, key=_EVENT_INDEX), None)

    def scan(self, path: bytes, recursive: bool, since: int, index: int) -> Event | None:
        """Returns the first event from index `since` on that matches a watch of `path`, or None.

        As in etcd, hidden names are not filtered here, and the removal of a directory matches every
        path below it, even one that did not exist. Raises StoreError 401, with the store's `index`,
        if `since` is older than the history.
        """
        if since < self.start_index:
            raise history_cleared(self.start_index, since, index)
        return first_match(self.since(since), path, recursive)


def first_match(events: Iterator[Event], path: bytes, recursive: bool) -> Event | None:
    """Consumes `events` up to the first that matches a watch of `path`, and returns that."""
    below = path if path.endswith(b"/") else path + b"/"
    for event in events:
        if event.refresh:
            continue
        if (
            event.path == path
            or (recursive and event.path.startswith(below))
            or (event.removes_directory and path.startswith(event.path + b"/"))
        ):
            return event
    return None


def history_cleared(start_index: int, since: int, index: int) -> StoreError:
    """Returns error 401 for a watch from `since`, which can be served only from `start_index`."""
    cause = b"the requested history has been cleared [%d/%d]" % (start_index, since)
    return StoreError(EVENT_INDEX_CLEARED, cause, index)
