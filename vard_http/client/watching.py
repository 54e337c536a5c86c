"""Implements v2 watches that neither lose nor repeat events across reconnects.

A watch long-polls with `wait=true&waitIndex=N`, one event per request. The server searches its
history from N on, so every event since the last response is found, on any member, because all
members number events alike. `stream=true` would be cheaper, but etcd's streams stop after an event
from history, drop events for slow readers, and report some deletions twice (v2 contract 10).

`after` is the index up to which all events have been delivered. It advances
- to the index of each delivered event;
- to X-Etcd-Index when a complete response holds no event, since the server has searched that far;
- not at all when a response is truncated, since the missing part may have held an event.

A poll can stay open for days. Every ten seconds the watcher checks that its member has a leader,
because an unresponsive or partitioned member would otherwise stay silent forever.
"""

from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Generic, Literal, TypeAlias, TypeVar

from vard_http.client import errors
from vard_http.client.model import Node, Response, Result, error_from_response, read_result
from vard_http.client.requests import Call, Request, clean_key, get_request, key_path
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import (
    Attempt,
    Listen,
    Open,
    Operation,
    Outcome,
    Pause,
    exchange,
    send_with_redirects,
)

T = TypeVar("T")

LEADER_CHECK_INTERVAL_SECONDS = 10.0
_MIN_BACKOFF_SECONDS = 0.05
_MAX_BACKOFF_SECONDS = 1.0

_WATCHER_CLEARED = 400
"""etcd's error code for "watcher is cleared due to etcd recovery"."""
_EVENT_INDEX_CLEARED = 401
"""etcd's error code for "The event in requested index is outdated and cleared"."""

_INDEX_WENT_BACK = "the cluster's indexes have gone back"
_OTHER_CLUSTER = "a different cluster responded"


@dataclass(frozen=True, slots=True)
class Resync:
    """Reports that the events with indexes from `lost_from` to `etcd_index` may be lost.

    `node` is the watched key as it was at `etcd_index`, with its subtree if the watch is recursive,
    or None if the key did not exist. The events after `etcd_index` follow without a further gap.
    """

    node: Node | None
    etcd_index: int
    lost_from: int


Item: TypeAlias = Result | Resync
OnGap: TypeAlias = Literal["resync", "raise"]
_State: TypeAlias = tuple[Node | None, int, str | None]
"""Holds the watched node, the index at which it was read, and the cluster's ID."""


class BaseWatcher(Generic[T]):
    """A BaseWatcher long-polls one member and fails over to the next; v2 and v3 both extend it.

    Call `start` once, then `next` repeatedly.
    """

    def __init__(self, endpoints: Endpoints, after: int) -> None:
        self.after = after
        """All events up to this index have been delivered; -1 until the start index is known."""
        self._endpoints = endpoints
        self._endpoint = ""
        self._open: Open | None = None
        self._failovers = 0
        """Counts the members that were tried since one last worked."""
        self._silent_seconds = 0.0

    def poll(self, seconds: float) -> Operation[T | None]:
        """Waits up to `seconds` for an item. Returns None earlier if the member has failed."""
        raise NotImplementedError

    def next(self) -> Operation[T]:
        """Returns the next event or gap. Raises the server's errors, but outlasts any outage."""
        while True:
            item = yield from self.poll(LEADER_CHECK_INTERVAL_SECONDS)
            if item is not None:
                return item

    def _listen(self, request: Request, seconds: float) -> Operation[Response | Open | None]:
        """Waits on the open long poll, or else sends `request`. Returns None after a failover."""
        endpoint = self._current_endpoint()
        outcome: Outcome
        if self._open:
            outcome = yield Listen(seconds)
        else:
            attempt = Attempt(endpoint, replace(request, repeatable=True, hold=seconds))
            outcome = yield from send_with_redirects(attempt, self._endpoints)
        if isinstance(outcome, Open):
            self._open = outcome
            self._silent_seconds = 0.0 if outcome.head.body else self._silent_seconds + seconds
            return outcome
        self._open = None
        self._silent_seconds = 0.0
        if isinstance(outcome, Response) and outcome.status < HTTPStatus.INTERNAL_SERVER_ERROR:
            return outcome
        yield from self._fail_over()
        return None

    def _current_endpoint(self) -> str:
        """Returns the member being watched, which at first is the one that responded last."""
        if self._endpoint not in self._endpoints.urls:
            self._endpoint = self._endpoints.order()[0]
        return self._endpoint

    def _fail_over(self) -> Operation[None]:
        """Switches to the next member. Backs off exponentially after each round of all members."""
        self._open = None
        urls = self._endpoints.urls
        self._endpoint = urls[(urls.index(self._current_endpoint()) + 1) % len(urls)]
        self._failovers += 1
        rounds, position = divmod(self._failovers, len(urls))
        if position == 0:
            doublings = min(rounds - 1, 10)  # bounded, so that the power cannot overflow a float
            yield Pause(min(_MIN_BACKOFF_SECONDS * 2**doublings, _MAX_BACKOFF_SECONDS))


class Watcher(BaseWatcher[Item]):
    """Holds the state of one v2 watch."""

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
        self._may_be_behind = True
        """Is true until the current poll's member or cluster is known to have reached `after`."""

    def start(self) -> Operation[None]:
        if self.after < 0:
            _, self.after, self._cluster = yield from self._read_state()

    def poll(self, seconds: float) -> Operation[Item | None]:
        if self._open is None:
            self._may_be_behind = True
        query = {"wait": True, "waitIndex": self.after + 1, "recursive": self._recursive or None}
        outcome = yield from self._listen(get_request(self._path, query), seconds)
        if isinstance(outcome, Response):
            return (yield from self._handle_response(outcome))
        if isinstance(outcome, Open) and self._silent_seconds >= LEADER_CHECK_INTERVAL_SECONDS:
            return (yield from self._check_member(outcome))
        return None

    def _handle_response(self, response: Response) -> Operation[Item | None]:
        """Returns the item in a finished long poll, or None if there is nothing to deliver."""
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            error = error_from_response(response)
            cleared = (_EVENT_INDEX_CLEARED, _WATCHER_CLEARED)
            if isinstance(error, errors.EtcdError) and error.code in cleared:
                return (yield from self._handle_gap(error.cause))
            raise error
        if self._is_another_cluster(response):
            return (yield from self._handle_gap(_OTHER_CLUSTER))
        if not response.body.strip():
            # Without either header the body ends at EOF, so it may have been truncated.
            if response.headers.keys() & {"transfer-encoding", "content-length"}:
                self.after = max(self.after, response.number("x-etcd-index"))
            yield from self._fail_over()
            return None
        event = read_result(response)
        self._failovers = 0
        if event.node.modified_index <= self.after:
            return (yield from self._handle_gap(_INDEX_WENT_BACK))
        self.after = event.node.modified_index
        return event if self._matches(event) else None

    def _matches(self, event: Result) -> bool:
        """Returns whether a watcher that was registered at the time would have received `event`.

        From its history the server also reports hidden keys, and the deletion of any directory
        whose name is a string prefix of ours: of `/p` to a watcher of `/px` (v2 contract 10.3).
        """
        prefix = "/" if self._key == "/" else self._key + "/"
        changed = event.node.key
        if changed == self._key:
            return True
        if changed.startswith(prefix):
            return not any(name.startswith("_") for name in changed[len(prefix) :].split("/"))
        return prefix.startswith(changed if changed == "/" else changed + "/")

    def _check_member(self, poll: Open) -> Operation[Item | None]:
        """Checks a silent member: reports a gap if the cluster was replaced, or fails over."""
        self._silent_seconds = 0.0
        if self._is_another_cluster(poll.head):
            return (yield from self._handle_gap(_OTHER_CLUSTER))
        if poll.head.number("x-etcd-index") >= self.after:
            self._may_be_behind = False
        if self._may_be_behind and (yield from self._index_went_back()):
            return (yield from self._handle_gap(_INDEX_WENT_BACK))
        attempt = Attempt(self._current_endpoint(), get_request("/v2/members/leader"))
        outcome = yield from send_with_redirects(attempt, self._endpoints)
        if isinstance(outcome, Response) and outcome.status < HTTPStatus.INTERNAL_SERVER_ERROR:
            self._failovers = 0
        else:
            yield from self._fail_over()
        return None

    def _index_went_back(self) -> Operation[bool]:
        """Returns whether the whole cluster is behind `after`, and not just a lagging member."""
        try:
            _, index, _ = yield from self._read_state()
        except errors.ClusterUnavailable:
            return False
        self._may_be_behind = False
        return index < self.after

    def _handle_gap(self, cause: str) -> Operation[Item | None]:
        """Reads the current state in place of the lost events, or raises EventIndexCleared."""
        self._open = None
        if self._on_gap == "raise":
            raise errors.EventIndexCleared(
                _EVENT_INDEX_CLEARED, "Events are lost", cause, self.after
            )
        lost_from = self.after + 1
        try:
            # A quorum read is at least as new as any event that was delivered before.
            node, self.after, self._cluster = yield from self._read_state()
        except errors.ClusterUnavailable:
            yield Pause(_MAX_BACKOFF_SECONDS)
            return None
        self._failovers = 0
        return Resync(node, self.after, lost_from)

    def _read_state(self) -> Operation[_State]:
        query = {"quorum": True, "recursive": self._recursive or None}
        return exchange(Call(get_request(self._path, query), _parse_state), self._endpoints)

    def _is_another_cluster(self, response: Response) -> bool:
        """Returns whether the response comes from a different cluster than the first one did."""
        cluster = response.headers.get("x-etcd-cluster-id")
        self._cluster = self._cluster or cluster
        return cluster is not None and cluster != self._cluster


def _parse_state(response: Response) -> _State:
    index = response.number("x-etcd-index")
    cluster = response.headers.get("x-etcd-cluster-id")
    try:
        return read_result(response).node, index, cluster
    except (errors.KeyNotFound, errors.NotDirectory):
        return None, index, cluster
