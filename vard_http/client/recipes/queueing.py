"""The queue of keys on which locks and elections are built.

Each contender writes its own key into the lock's directory. The key with the lowest `createdIndex`
holds the lock, and every other contender watches only the key before its own. All keys have a TTL
and are refreshed, so the keys of dead contenders expire.

A key is named after a random token and is created only if it does not exist. A write whose response
was lost can therefore be repeated without creating a second entry.
"""

import math
import os
import socket
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from vard_http.client import errors
from vard_http.client.key_api import KeyApi, Lease
from vard_http.client.model import Node
from vard_http.client.recipes.own_key import (
    RETRY_SECONDS,
    OwnKey,
    is_temporary,
    now,
)
from vard_http.client.transport.exchange import Operation, Pause, awaiting
from vard_http.client.transport.scheduling import REFRESHES_PER_TTL, with_timeout
from vard_http.client.watching import LEADER_CHECK_INTERVAL_SECONDS

LOCKS = "/_locks"
ELECTIONS = "/_elections"
"""In v2, these hidden directories hold the queues by default."""

_WATCH_DELAY_SECONDS = 0.1
"""A holder watches its key only after this long, so that a brief hold needs no new connection."""

_MAX_WATCHED_LOCKS = 100
"""Each watch takes a connection. A client's further locks are checked only by their refreshes."""

_CLOCK_CHECK_INTERVAL_SECONDS = 1.0
"""Timers stand still during a suspend, so a holder reads the clock at least this often.

For a client with many locks that would cost too much, and their refreshes notice the suspend."""

KEY_IS_GONE = "its key was deleted, or has expired"
PROGRAM_HAS_ENDED = "the program has ended"


def owner() -> str:
    """Returns the default text of an entry: this host's name and the process ID."""
    return f"{socket.gethostname()}:{os.getpid()}"


@dataclass(frozen=True, slots=True)
class Leader:
    """A Leader has the value given to `campaign`, and an index that grows with each leader."""

    value: str
    fencing_index: int


@dataclass(frozen=True, slots=True)
class Queue:
    """Consists of the keys that begin with `prefix`; `space` is the API to reach them.

    This client's own keys begin with `entry_prefix`, if that is given.
    """

    space: KeyApi
    prefix: str
    entry_prefix: str = ""

    def read(self) -> Operation[tuple[list[Node], int]]:
        """Returns the entries in queue order, and the index at which they were read."""
        entries, index = yield from self.space.read(self.prefix)
        return sorted(entries, key=lambda entry: entry.created_index), index


def retry_while_unavailable[T](
    attempt: Callable[[], Operation[T]],
    deadline: float | None = None,
    clock: Callable[[], float] = now,
) -> Operation[T | None]:
    """Repeats an operation while no member responds, or the cluster is overloaded.

    Returns None if `deadline` passes first. Raises OutcomeUnknown and the operation's other errors.
    """
    while True:
        try:
            return (yield from attempt())
        except errors.OutcomeUnknown:  # a ClusterUnavailable, but not safe to repeat
            raise
        except errors.ClientError as error:
            if not is_temporary(error):
                raise
            if deadline is not None and clock() >= deadline:
                return None
            yield Pause(RETRY_SECONDS)


@dataclass
class QueueEntry:
    """A QueueEntry is this client's key in a queue. It is used once: `enter`, then `leave`.

    In between, `keep`, `watch` and `expire` run concurrently, and each returns when it finds the
    key lost. The key's identity is the index of its creation, because a delayed write can create
    it again, at the end of the queue.

    In a client with many locks, `watch` and `expire` return None and leave the key to `keep`. The
    objects of waiting tasks would lengthen each garbage collection, which delays all refreshes.

    `ttl` is in whole seconds. `timeout` is the client's timeout for one request.
    """

    queue: Queue
    text: str
    ttl: int
    timeout: float
    clock: Callable[[], float] = now

    def __post_init__(self) -> None:
        lease = Lease(self.ttl)
        name = f"{self.queue.entry_prefix or self.queue.prefix}{lease.id:x}"
        self._key = OwnKey(self.queue.space, name, lease, self.timeout, self.clock)
        self._lost = False
        self._created_index = 0
        self._listed_index = 0
        self._first: Node | None = None

    @property
    def held(self) -> bool:
        """Returns whether this entry is first in the queue, judged without sending a request."""
        return self._first is not None and not self._lost and self.clock() < self._key.valid_until

    @property
    def first(self) -> Node:
        """Returns the entry's node from when it becomes first until it leaves. Raises NotHeld."""
        if self._first is None:
            raise errors.NotHeld(f"{self.queue.prefix[:-1]} is not held")
        return self._first

    def enter(self, deadline: float | None = None) -> Operation[bool]:
        """Joins the queue and waits to be first. Returns False if `deadline` passes before that.

        Raises EtcdError, and ClusterUnavailable if no member responds to the first request.
        """
        suffix = f"/{self._key.lease.id:x}"
        read = partial(self._key.ask, self.queue.read)
        yield from self._post()
        while True:
            listing = yield from retry_while_unavailable(read, deadline, self.clock)
            if self._key.is_removed:
                raise errors.NotHeld(PROGRAM_HAS_ENDED)
            if listing is None:
                return False
            entries, self._listed_index = listing
            ours = (at for at, entry in enumerate(entries) if entry.key.endswith(suffix))
            position = next(ours, None)
            if position is None:
                # The write was lost, or the key has expired or been deleted: queue up again.
                yield from retry_while_unavailable(self._post, deadline, self.clock)
            elif (yield from self._take_turn(entries, position, deadline)):
                return True
            if deadline is not None and self.clock() >= deadline:
                return False

    def keep(self) -> Operation[str]:
        """Refreshes the key until it is lost, and returns the reason."""
        while True:
            yield Pause(max(self._key.refresh_due - self.clock(), 0.0))
            try:
                refreshed = yield from self._refresh(self._seconds_left)
            except errors.ClientError as error:
                self._lost = True
                return str(error)
            if self._lost:
                return KEY_IS_GONE
            if not refreshed:
                if self._seconds_left <= 0:
                    return self._expiry_reason
                yield Pause(min(RETRY_SECONDS, self._seconds_left))

    def watch(self) -> Operation[str | None]:
        """Waits until a watch shows that the key is lost, and returns the reason."""
        key_api = self.queue.space
        yield Pause(_WATCH_DELAY_SECONDS)
        if self._has_many_locks:
            return None
        key_api.watched_locks += 1
        try:
            # A member that is only slow keeps the watch. `keep` notices one that hangs.
            adjust = partial(with_timeout, max(self.ttl, self.timeout))
            return (yield from awaiting(lambda run: run(self._watch_key(), adjust)))
        finally:
            key_api.watched_locks -= 1

    def _watch_key(self) -> Operation[str]:
        key_api = self.queue.space
        index = self._listed_index
        while True:
            try:
                changed = yield from key_api.change(key_api.watch(self._key.name, index))
                if changed is not None and changed.value is None:
                    return KEY_IS_GONE
                entries, index = yield from self.queue.read()
                if not any(map(self._is_ours, entries)):
                    return KEY_IS_GONE
            except errors.ClientError:  # This proves no loss, and `keep` checks the key too.
                yield Pause(self.ttl / REFRESHES_PER_TTL)

    def expire(self) -> Operation[str | None]:
        """Waits until the key may have expired, and returns the reason.

        After a suspend, `keep` would notice that too late.
        """
        while (seconds := self._seconds_left) > 0:
            if self._has_many_locks:
                return None
            yield Pause(min(seconds, _CLOCK_CHECK_INTERVAL_SECONDS))
        return self._expiry_reason

    def confirm(self) -> Operation[str]:
        """Returns "" if the key has been first until now, and otherwise why that is not certain."""
        deadline = self.clock() + self.timeout
        while True:
            try:
                node = yield from self._get(self._key.name)
            except errors.ClientError as error:
                if self.clock() >= min(deadline, self._key.valid_until) or not is_temporary(error):
                    return f"no member could confirm that it was held to the end: {error}"
                yield Pause(RETRY_SECONDS)
            else:
                return "" if node is not None and self._is_ours(node) else KEY_IS_GONE

    def leave(self) -> Operation[None]:
        """Deletes the key. If that fails, the key expires with its TTL."""
        self._first = None
        yield from self._key.remove()

    def _get(self, key: str) -> Operation[Node | None]:
        return self._key.ask(partial(self.queue.space.get, key))

    def _post(self) -> Operation[None]:
        """Creates the key. If the response is lost, the next listing shows whether it exists."""
        key = self._key
        try:
            yield from key.write(partial(self.queue.space.post, key.name, self.text, key.lease))
        except errors.OutcomeUnknown:
            yield Pause(RETRY_SECONDS)

    def _take_turn(
        self, entries: list[Node], position: int, deadline: float | None
    ) -> Operation[bool]:
        """Returns True if our entry is first, and otherwise False when the queue has changed."""
        self._created_index = entries[position].created_index
        self._lost = False
        if position > 0:
            yield from self._wait_for(entries[position - 1], deadline)
        elif self.clock() < self._key.refresh_due or (
            yield from self._refresh(self._key.timing.limit)
        ):
            # An overdue key is refreshed first, so that the lock does not start out expiring.
            self._first = entries[0]
        return self._first is not None

    def _is_ours(self, node: Node) -> bool:
        return node.key == self._key.name and node.created_index == self._created_index

    def _wait_for(self, predecessor: Node, deadline: float | None) -> Operation[None]:
        """Waits until the preceding entry changes or ours is lost, and keeps refreshing ours.

        It also reads that entry now and then. A watch whose member has failed may not notice until
        the next event, and after a deletion there is none.
        """
        watch = self.queue.space.watch(predecessor.key, self._listed_index)
        end = math.inf if deadline is None else deadline
        read_due = self.clock() + LEADER_CHECK_INTERVAL_SECONDS
        while not self._lost and (current := self.clock()) < end:
            if current >= self._key.refresh_due:
                if not (yield from self._refresh(self._key.timing.limit)):
                    yield Pause(RETRY_SECONDS)
            elif current >= read_due:
                read_due = current + LEADER_CHECK_INTERVAL_SECONDS
                if (yield from self._is_gone(predecessor)):
                    return
            else:
                seconds = min(self._key.refresh_due, end, read_due) - current
                if (yield from self.queue.space.has_changed(watch, seconds)):
                    return

    def _is_gone(self, entry: Node) -> Operation[bool]:
        """Returns whether a read shows that the entry has left its place in the queue."""
        try:
            node = yield from self._get(entry.key)
        except errors.ClientError:
            return False
        return node is None or node.created_index != entry.created_index

    @property
    def _has_many_locks(self) -> bool:
        return self.queue.space.watched_locks >= _MAX_WATCHED_LOCKS

    @property
    def _seconds_left(self) -> float:
        return self._key.valid_until - self.clock()

    @property
    def _expiry_reason(self) -> str:
        return f"no refresh succeeded for {self.ttl} s"

    def _refresh(self, within: float) -> Operation[bool]:
        """Resets the key's TTL. Returns False if no member could do so, or if the key is gone."""
        try:
            created_index = yield from self._key.refresh(within)
        except errors.KeyNotFound:
            self._lost = True
            return False
        except errors.ClientError as error:
            if is_temporary(error) or isinstance(error, errors.RaftInternal):
                return False
            raise
        self._lost = created_index != self._created_index
        return not self._lost


@dataclass
class LeaderObserver:
    """Reports the successive leaders of an election."""

    queue: Queue
    _index: int | None = None
    _leader: Leader | None = None

    def start(self) -> Operation[None]:
        yield from ()

    def next(self) -> Operation[Leader | None]:
        """Returns the current leader on the first call; later calls wait until it has changed."""
        if self._index is None:
            return (yield from self._read())
        previous = self._leader
        key_api = self.queue.space
        while self._leader == previous:
            yield from key_api.change(key_api.watch(self.queue.prefix, self._index))
            yield from retry_while_unavailable(self._read)
        return self._leader

    def _read(self) -> Operation[Leader | None]:
        entries, self._index = yield from self.queue.read()
        self._leader = None
        if entries:
            value = self.queue.space.posted(entries[0].value or "")
            self._leader = Leader(value, entries[0].created_index)
        return self._leader
