"""A queue in which nobody waits behind more than one item of each other owner."""

from collections import OrderedDict, deque
from collections.abc import Hashable


class RoundRobin[T]:
    """Queues items so that their owners take turns. The items of each owner stay in order."""

    def __init__(self) -> None:
        self._queues: OrderedDict[Hashable, deque[T]] = OrderedDict()

    def __bool__(self) -> bool:
        return bool(self._queues)

    def has_items_of(self, owner: Hashable) -> bool:
        return owner in self._queues

    def add(self, owner: Hashable, item: T) -> None:
        if owner not in self._queues:
            self._queues[owner] = deque()
        self._queues[owner].append(item)

    def take(self) -> T:
        """Removes and returns the next owner's first item. Raises KeyError if there is none."""
        owner, items = self._queues.popitem(last=False)
        item = items.popleft()
        if items:
            self._queues[owner] = items
        return item
