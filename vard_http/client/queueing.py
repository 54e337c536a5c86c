"""A place in a queue of keys: what locks and elections are made of.

Whoever wants the lock writes a key of its own into the lock's directory. The one with the lowest
`createdIndex` holds the lock, and everybody else watches only the key before its own. All keys have
a TTL and are refreshed, so those of the dead go away.

A key is named by a token, a number that nobody else has, and written only if it is not there. So
one whose answer was lost can be written again, and there is never a second one of ours.
"""

import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from vard_http.client import errors
from vard_http.client.exchange import Operation, Pause
from vard_http.client.key_api import KeyApi, Lease
from vard_http.client.model import Node
from vard_http.client.watching import LEADER_CHECK_INTERVAL_SECONDS

T = TypeVar("T")

RETRY_SECONDS = 0.2


def now() -> float:
    """Seconds on a clock that also runs while the machine sleeps, as the server's TTL does."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True, slots=True)
class Leader:
    """The one that leads: what it said in `campaign`, and the index that grows with each leader."""

    value: str
    fencing_index: int


@dataclass(frozen=True, slots=True)
class Queue:
    """The keys that begin with `prefix`."""

    space: KeyApi
    prefix: str

    def read(self) -> Operation[tuple[list[Node], int]]:
        """The places in their order, and the index at which they were so."""
        places, index = yield from self.space.read(self.prefix)
        return sorted(places, key=lambda place: place.created_index), index


def retry_while_unavailable(
    ask: Callable[[], Operation[T]], deadline: float | None = None, clock: Callable[[], float] = now
) -> Operation[T | None]:
    """Ask again and again while nobody answers; None if `deadline` came before.

    Raises OutcomeUnknown, and what the operation raises.
    """
    while True:
        try:
            return (yield from ask())
        except errors.OutcomeUnknown:
            raise
        except errors.ClusterUnavailable:
            if deadline is not None and clock() >= deadline:
                return None
            yield Pause(RETRY_SECONDS)


@dataclass
class QueueEntry:
    """Our place in a queue. It is used once: `enter`, `keep`, `leave`.

    `ttl` is in whole seconds; `timeout` is the client's, for one request.
    """

    queue: Queue
    text: str
    ttl: int
    timeout: float
    clock: Callable[[], float] = now

    def __post_init__(self) -> None:
        self._lease = Lease(self.ttl)
        self._key = f"{self.queue.prefix}{self._lease.id:x}"
        self._posted = False
        self._lost = False
        self._fresh_from = 0.0
        self._first: Node | None = None

    @property
    def held(self) -> bool:
        """Whether ours is the first place, as far as can be known here and now."""
        return self._first is not None and not self._lost and self.clock() < self._sure_until

    @property
    def first(self) -> Node:
        """The key of the place since it is the first, until it is left. Raises NotHeld."""
        if self._first is None:
            raise errors.NotHeld(f"{self.queue.prefix[:-1]} is not held")
        return self._first

    def enter(self, deadline: float | None = None) -> Operation[bool]:
        """Stand in line until ours is the first place; False if `deadline` came before.

        Raises ClusterUnavailable if nobody can be asked for a place, and EtcdError.
        """
        token = f"/{self._lease.id:x}"
        yield from self._post()
        while True:
            queue = yield from retry_while_unavailable(self.queue.read, deadline, self.clock)
            if queue is None:
                return False
            places, index = queue
            position = next((at for at, one in enumerate(places) if one.key.endswith(token)), None)
            if position is None:
                yield from retry_while_unavailable(self._post, deadline, self.clock)
            elif position:
                yield from self._wait_for(places[position - 1], index, deadline)
            elif self.clock() < self._due() or (yield from self._refresh()):
                self._first = places[0]
                return True
            if deadline is not None and self.clock() >= deadline:
                return False

    def keep(self) -> Operation[str]:
        """Refresh the place until it is lost; returns why it is."""
        while True:
            yield Pause(max(self._due() - self.clock(), 0.0))
            try:
                refreshed = yield from self._refresh(self._sure_until - self.clock())
            except errors.ClientError as refused:
                self._lost = True
                return str(refused)
            if self._lost:
                return "its key was deleted, or has expired"
            if not refreshed:
                if self.clock() >= self._sure_until:
                    return f"no refresh came through for {self.ttl} s"
                yield Pause(RETRY_SECONDS)

    def leave(self) -> Operation[None]:
        """Give the place up. What cannot be deleted now goes with its TTL.

        Others wait for it, so that an interruption ends this only at the second attempt.
        """
        self._first = None
        if not self._posted:
            return
        with contextlib.suppress(errors.ClientError):
            try:
                yield from self.queue.space.remove(self._key, self._lease)
            except (GeneratorExit, errors.ClientError):
                raise
            except BaseException:
                yield from self.queue.space.remove(self._key, self._lease)
                raise

    def _post(self) -> Operation[None]:
        """Ask for a place. If the answer is lost, the queue will show whether there is one."""
        self._posted, self._lost, self._fresh_from = True, False, self.clock()
        try:
            yield from self.queue.space.post(self._key, self.text, self._lease)
        except errors.OutcomeUnknown:
            yield Pause(RETRY_SECONDS)

    def _wait_for(self, ahead: Node, index: int, deadline: float | None) -> Operation[None]:
        """Wait until something happens to the place before ours, or ours is gone."""
        watch = self.queue.space.watch(ahead.key, index)
        ends = math.inf if deadline is None else deadline
        while not self._lost and (at := self.clock()) < ends:
            if at < self._due():
                seconds = min(self._due() - at, ends - at, LEADER_CHECK_INTERVAL_SECONDS)
                if (yield from watch.poll(seconds)) is not None:
                    return
            elif not (yield from self._refresh()):
                yield Pause(RETRY_SECONDS)

    @property
    def _sure_until(self) -> float:
        """Until then, on the clock, the key exists unless somebody deleted it.

        The server counts the TTL from when it reads a request, which is later than we send it.
        """
        return self._fresh_from + self.ttl

    def _due(self) -> float:
        """When to refresh: with two thirds of the TTL left for what may go wrong."""
        return self._fresh_from + self.ttl / 3

    def _refresh(self, within: float = math.inf) -> Operation[bool]:
        """Give the place its TTL anew; False if nobody could do it, or the place is gone."""
        count = len(self.queue.space.endpoints.urls)
        timeout = max(min(self.timeout, self.ttl / 2 / count, within / count), 0.05)
        sent = self.clock()
        try:
            yield from self.queue.space.refresh(self._key, self._lease, timeout)
        except errors.KeyNotFound:
            self._lost = True
            return False
        except (errors.ClusterUnavailable, errors.RaftInternal):
            return False
        self._fresh_from = sent
        return True


@dataclass
class LeaderObserver:
    """The leaders of an election, one after the other."""

    queue: Queue
    _index: int | None = None
    _leader: Leader | None = None

    def start(self) -> Operation[None]:
        yield from ()

    def next(self) -> Operation[Leader | None]:
        """The leader as it is now, at first; then whenever there is another, or none."""
        if self._index is None:
            return (yield from self._read())
        before, space = self._leader, self.queue.space
        while self._leader == before:
            yield from space.change(space.watch(self.queue.prefix, self._index))
            yield from retry_while_unavailable(self._read)
        return self._leader

    def _read(self) -> Operation[Leader | None]:
        places, self._index = yield from self.queue.read()
        text = self.queue.space.posted
        told = (Leader(text(one.value or ""), one.created_index) for one in places)
        self._leader = next(told, None)
        return self._leader
