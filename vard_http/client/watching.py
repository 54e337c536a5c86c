"""A watch: which request is next, and what an answer says about events that may be missing.

It asks with `wait=true&waitIndex=N`, one event a request, because the server then looks through its
history from N on: whatever happened since the last answer is found there, at any member, as all
members number events alike. A stream would be cheaper, but etcd's streams stop after an event from
history, drop events when they are slow, and tell of some deletions twice (contract, 10).

`after` is the index up to which every event is known to be told. It moves
- to the index of an event that is told;
- to X-Etcd-Index, when an answer ended as it should and held no event: the server had looked
  through its history up to there;
- not when an answer is cut off: an event may have been in the part that is missing.

A poll may be open for days. Every ten seconds the member is asked whether it has a leader; one that
does not answer, or is cut off from the others, would be silent for ever.
"""

from dataclasses import dataclass, replace
from typing import Generic, Literal, TypeAlias, TypeVar

from vard_http.client import errors
from vard_http.client.endpoints import Endpoints
from vard_http.client.exchange import (
    Attempt,
    Listen,
    Open,
    Operation,
    Pause,
    exchange,
    send_with_redirects,
)
from vard_http.client.model import Node, Response, Result, error_from_response, read_result
from vard_http.client.requests import Call, Request, clean_key, get_request, key_path

T = TypeVar("T")

LEADER_CHECK_INTERVAL_SECONDS = 10.0
_LEAST_PAUSE, _MOST_PAUSE = 0.05, 1.0

# "The event in requested index is outdated and cleared", "watcher is cleared due to etcd recovery".
_CLEARED = (401, 400)
_SET_BACK = "the cluster's indexes have gone back"


@dataclass(frozen=True, slots=True)
class Resync:
    """A gap: events with indexes from `lost_from` to `etcd_index` may be missing.

    `node` is the watched key as it was at `etcd_index`, with its tree if the watch is recursive,
    None if it did not exist. The events after `etcd_index` follow, without a further gap.
    """

    node: Node | None
    etcd_index: int
    lost_from: int


Item: TypeAlias = Result | Resync
OnGap: TypeAlias = Literal["resync", "raise"]
_State: TypeAlias = tuple[Node | None, int, str | None]
"""The watched key, at which index, and of which cluster."""


class BaseWatcher(Generic[T]):
    """Listens to one member after the other. `start` first, then `next` again and again."""

    def __init__(self, endpoints: Endpoints, after: int) -> None:
        self.after = after
        """Every event up to this index has been told; -1 until it is known where they begin."""
        self._endpoints = endpoints
        self._endpoint = ""
        self._open: Open | None = None
        self._fruitless = 0
        self._quiet = 0.0

    def poll(self, seconds: float) -> Operation[T | None]:
        """Listen for that long, or until it is clear that another member has to be asked."""
        raise NotImplementedError

    def next(self) -> Operation[T]:
        """The next event or gap. Raises refusals, but never for want of an answer."""
        while True:
            item = yield from self.poll(LEADER_CHECK_INTERVAL_SECONDS)
            if item is not None:
                return item

    def _listen(self, request: Request, seconds: float) -> Operation[Response | Open | None]:
        """What comes of the open answer, or else of `request`; None if the member has failed."""
        attempt = Attempt(self._asked(), replace(request, repeatable=True, hold=seconds))
        came = (
            (yield Listen(seconds))
            if self._open
            else (yield from send_with_redirects(attempt, self._endpoints))
        )
        if isinstance(came, Open):
            self._open, self._quiet = came, 0.0 if came.head.body else self._quiet + seconds
            return came
        self._open, self._quiet = None, 0.0
        if isinstance(came, Response) and came.status < 500:
            return came
        yield from self._move_on()
        return None

    def _asked(self) -> str:
        """The member that is listened to: the one that answered last, to begin with."""
        if self._endpoint not in self._endpoints.urls:
            self._endpoint = self._endpoints.order()[0]
        return self._endpoint

    def _move_on(self) -> Operation[None]:
        """Go to the next member; when all have been asked in vain, wait a little."""
        self._open = None
        urls = self._endpoints.urls
        self._endpoint = urls[(urls.index(self._asked()) + 1) % len(urls)]
        self._fruitless += 1
        rounds, rest = divmod(self._fruitless, len(urls))
        if rest == 0:
            yield Pause(min(_LEAST_PAUSE * 2 ** min(rounds - 1, 10), _MOST_PAUSE))


class Watcher(BaseWatcher[Item]):
    """The state of one watch."""

    def __init__(
        self,
        endpoints: Endpoints,
        key: str,
        *,
        recursive: bool = False,
        after_index: int | None = None,
        on_gap: OnGap = "resync",
    ) -> None:
        if on_gap not in ("resync", "raise"):
            raise ValueError(f'on_gap is "resync" or "raise", not {on_gap!r}')
        if after_index is not None and after_index < 0:
            raise ValueError(f"after_index is an etcd index, 0 or more: {after_index!r}")
        super().__init__(endpoints, -1 if after_index is None else after_index)
        self._key = clean_key(key)
        self._path = key_path(key)
        self._recursive = recursive
        self._on_gap = on_gap
        self._cluster: str | None = None
        self._seems_behind = True

    def start(self) -> Operation[None]:
        if self.after < 0:
            _, self.after, self._cluster = yield from self._read()

    def poll(self, seconds: float) -> Operation[Item | None]:
        self._seems_behind |= self._open is None
        query = {"wait": True, "waitIndex": self.after + 1, "recursive": self._recursive or None}
        outcome = yield from self._listen(get_request(self._path, query), seconds)
        if isinstance(outcome, Open):
            return (
                (yield from self._check(outcome))
                if self._quiet >= LEADER_CHECK_INTERVAL_SECONDS
                else None
            )
        return None if outcome is None else (yield from self._judge(outcome))

    def _judge(self, response: Response) -> Operation[Item | None]:
        if response.status >= 300:
            error = error_from_response(response)
            if isinstance(error, errors.EtcdError) and error.code in _CLEARED:
                return (yield from self._gap(error.cause))
            raise error
        if self._is_another_cluster(response):
            return (yield from self._gap("another cluster answers"))
        if not response.body.strip():
            if response.headers.keys() & {"transfer-encoding", "content-length"}:
                self.after = max(self.after, response.number("x-etcd-index"))
            yield from self._move_on()
            return None
        event = read_result(response)
        self._fruitless = 0
        if event.node.modified_index <= self.after:
            return (yield from self._gap(_SET_BACK))
        self.after = event.node.modified_index
        return event if self._concerns(event) else None

    def _concerns(self, event: Result) -> bool:
        """Whether a watcher that is there when it happens would be told.

        From its history the server also tells of hidden keys, and of the deletion of any directory
        whose name is the beginning of ours: of `/p` to those who watch `/px` (contract, 10.3).
        """
        within = "/" if self._key == "/" else self._key + "/"
        changed = event.node.key
        if changed == self._key:
            return True
        if changed.startswith(within):
            return not any(part.startswith("_") for part in changed[len(within) :].split("/"))
        return within.startswith(changed if changed == "/" else changed + "/")

    def _check(self, poll: Open) -> Operation[Item | None]:
        """Whether it makes sense to go on listening to this member."""
        self._quiet = 0.0
        if self._is_another_cluster(poll.head):
            return (yield from self._gap("another cluster answers"))
        self._seems_behind &= poll.head.number("x-etcd-index") < self.after
        if self._seems_behind and (yield from self._is_set_back()):
            return (yield from self._gap(_SET_BACK))
        leader = Attempt(self._asked(), get_request("/v2/members/leader"))
        outcome = yield from send_with_redirects(leader, self._endpoints)
        if isinstance(outcome, Response) and outcome.status < 500:
            self._fruitless = 0
        else:
            yield from self._move_on()
        return None

    def _is_set_back(self) -> Operation[bool]:
        """Whether the cluster has lost our index. A member that only lags will come to it."""
        try:
            _, index, _ = yield from self._read()
        except errors.ClusterUnavailable:
            return False
        self._seems_behind = False
        return index < self.after

    def _gap(self, cause: str) -> Operation[Item | None]:
        """Read anew what can no longer be told event by event."""
        self._open = None
        if self._on_gap == "raise":
            raise errors.EventIndexCleared(401, "Events are lost", cause, self.after)
        lost_from = self.after + 1
        try:
            # A quorum read is as new as any event that was told before.
            node, self.after, self._cluster = yield from self._read()
        except errors.ClusterUnavailable:
            yield Pause(_MOST_PAUSE)
            return None
        self._fruitless = 0
        return Resync(node, self.after, lost_from)

    def _read(self) -> Operation[_State]:
        query = {"quorum": True, "recursive": self._recursive or None}
        return exchange(Call(get_request(self._path, query), _state), self._endpoints)

    def _is_another_cluster(self, response: Response) -> bool:
        """Whether the answer's cluster is not the one of the first answer."""
        cluster = response.headers.get("x-etcd-cluster-id")
        self._cluster = self._cluster or cluster
        return cluster is not None and cluster != self._cluster


def _state(response: Response) -> _State:
    index, cluster = response.number("x-etcd-index"), response.headers.get("x-etcd-cluster-id")
    try:
        return read_result(response).node, index, cluster
    except (errors.KeyNotFound, errors.NotDirectory):
        return None, index, cluster
