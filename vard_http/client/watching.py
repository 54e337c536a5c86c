"""Implements v2 watches that neither lose nor repeat events across reconnects.

A watch long-polls with `wait=true&waitIndex=N`, one event per request. The server searches its
history from N on, so every event since the last response is found, on any member, because all
members number events alike. `stream=true` would be cheaper, but etcd's streams stop after an event
from history, drop events for slow readers, and report some deletions twice (v2 contract 10).

`after` is the index up to which all events have been delivered. It advances
- to the index of each delivered event;
- to X-Etcd-Index when a complete response holds no event, since the server has searched that far;
- not at all when a response is truncated, since the missing part may have held an event.

A poll can stay open for days, and a member that hangs or is partitioned would stay silent forever.
So after ten silent seconds the watcher checks that its member has a leader. Behind a load balancer
that request may reach another member, so the watcher also opens a probe watch (_probe_watch.py).
It does not simply reconnect, because the server may have dropped the history since `after`.
"""

from collections import deque
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Literal

from vard_http._util.backoff import Backoff
from vard_http.client import cluster, errors
from vard_http.client._probe_watch import ProbeWatch
from vard_http.client.model import Node, Response, Result, error_from_response, read_result
from vard_http.client.requests import (
    Call,
    Request,
    clean_key,
    get_request,
    key_as_returned,
    key_path,
)
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import (
    Attempt,
    Listen,
    Open,
    Operation,
    Outcome,
    Pause,
    exchange,
    is_member_failure,
    send_with_redirects,
)

LEADER_CHECK_INTERVAL_SECONDS = 10.0
_SHORT_POLL_SECONDS = 1.0
"""A poll returns this soon while there is a probe watch to look at, or a failover to confirm."""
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


type Item = Result | Resync
type OnGap = Literal["resync", "raise"]
type _State = tuple[Node | None, int, str | None]
"""Holds the watched node, the index at which it was read, and the cluster's ID."""


class _Gap(Exception):
    """Events may be lost. The text is the cause."""


class BaseWatcher[T]:
    """A BaseWatcher long-polls one member and fails over to the next; v2 and v3 both extend it.

    Call `start` once, then `next` repeatedly.
    """

    def __init__(self, endpoints: Endpoints, after: int) -> None:
        self.after = after
        """All events up to this index have been delivered; -1 until the start index is known."""
        self.has_resumed = False
        """Becomes true when a member accepts the watch after a failover."""
        self.queue: deque[T] = deque()
        """Holds the items that have arrived, if a response can have several."""
        self._endpoints = endpoints
        self._endpoint = ""
        self._open: Open | None = None
        self._backoff = Backoff(_MIN_BACKOFF_SECONDS, _MAX_BACKOFF_SECONDS)
        self._failovers = 0
        """Counts the members that were tried since one last worked."""
        self._silent_seconds = 0.0
        self._probe_watch: ProbeWatch | None = None

    @property
    def is_open(self) -> bool:
        """Returns whether a long poll or a stream is open, which the next `poll` continues."""
        return self._open is not None

    def poll(self, seconds: float) -> Operation[T | None]:
        """Waits up to `seconds` for an item. Returns None earlier if the member has failed."""
        raise NotImplementedError

    def take_queued(self) -> T:
        """Works like `next` while `queue` has an item. It needs no I/O, and so no event loop."""
        raise NotImplementedError

    def next(self) -> Operation[T]:
        """Returns the next event or gap. Raises the server's errors, but outlasts any outage."""
        while True:
            item = yield from self.poll(LEADER_CHECK_INTERVAL_SECONDS)
            if item is not None:
                return item

    def _read_index(self) -> Operation[int]:
        """Returns the cluster's index, by a linearizable read at the current endpoint."""
        raise NotImplementedError

    def _check_member(self) -> Operation[bool]:
        """Raises ClusterUnavailable unless a member with a leader responds at the endpoint.

        Returns whether that was certainly the member which has the open poll.
        """
        raise NotImplementedError

    def _copy(self, after: int) -> BaseWatcher[T]:
        """Returns a new watcher of the same keys at the same endpoint, which raises at a gap."""
        raise NotImplementedError

    def _listen(self, request: Request, seconds: float) -> Operation[Response | Open]:
        """Waits on the open long poll, or else sends `request`. Raises ClusterUnavailable."""
        endpoint = self._current_endpoint()
        if self._probe_watch is not None or self._failovers:
            seconds = min(seconds, _SHORT_POLL_SECONDS)
        outcome: Outcome
        if self._open:
            outcome = yield Listen(seconds)
        else:
            attempt = Attempt(endpoint, replace(request, repeatable=True, hold=seconds))
            outcome = yield from send_with_redirects(attempt, self._endpoints)
        if isinstance(outcome, Open):
            self._open = outcome
            self._silent_seconds += min(seconds, outcome.waited)
            return outcome
        self._open = None
        yield from self._end_silence()
        if isinstance(outcome, Response) and not is_member_failure(outcome):
            return outcome
        raise errors.ClusterUnavailable({endpoint: "the watch has failed"})

    def _confirm_member(self) -> None:
        """Records that the current member has accepted the watch."""
        self.has_resumed |= self._failovers > 0
        self._failovers = 0
        self._backoff.reset()

    def _check_silence(self) -> Operation[None]:
        """Raises ClusterUnavailable if the poll is silent because its member has failed."""
        probe_watch = self._probe_watch
        if probe_watch is not None and (yield from probe_watch.has_missed_event()):
            raise errors.ClusterUnavailable({self._endpoint: "the member withholds an event"})
        if self._silent_seconds < LEADER_CHECK_INTERVAL_SECONDS:
            return
        if (yield from self._check_member()):
            yield from self._end_silence()
            return
        self._silent_seconds = 0.0
        self._probe_watch = probe_watch or ProbeWatch(self._open_probe_watch, self.after)
        self._probe_watch.renew()

    def _open_probe_watch(self, after: int) -> Operation[tuple[BaseWatcher[T], int]]:
        # The watcher takes the connection of this read, so it gets a member that works.
        index = yield from self._read_index()
        return self._copy(after), index

    def _end_silence(self) -> Operation[None]:
        self._silent_seconds = 0.0
        probe_watch, self._probe_watch = self._probe_watch, None
        if probe_watch is not None:
            yield from probe_watch.close()

    def _current_endpoint(self) -> str:
        """Returns the member being watched, which at first is the one that responded last."""
        if self._endpoint not in self._endpoints.urls:
            self._endpoint = self._endpoints.order()[0]
        return self._endpoint

    def _fail_over(self) -> Operation[None]:
        """Switches to the next member. Backs off exponentially after each round of all members."""
        self._open = None
        failed = self._current_endpoint()
        self._endpoints.avoid(failed)
        urls = self._endpoints.urls
        self._endpoint = urls[(urls.index(failed) + 1) % len(urls)]
        self._failovers += 1
        yield from self._end_silence()
        if self._failovers % len(urls) == 0:
            yield Pause(self._backoff.increase())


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
        self._given_key = key
        self._key = clean_key(key)
        self._path = key_path(key)
        self._recursive = recursive
        self._on_gap = on_gap
        self._cluster: str | None = None
        self._gap: str | None = None
        """The cause of a gap that has yet to be reported. A later check might not see it again."""
        self._is_verified = False
        """Becomes true once the cluster is known to have reached the index of the start."""
        self._is_direct: dict[str, bool] = {}
        """Says for an endpoint whether it belongs to one member, and so is no load balancer."""

    def start(self) -> Operation[None]:
        if self.after < 0:
            _, self.after, self._cluster = yield from self._read_state(recursive=False)
            self._is_verified = True

    def poll(self, seconds: float) -> Operation[Item | None]:
        try:
            if self._gap is None:
                try:
                    return (yield from self._receive(seconds))
                except _Gap as gap:
                    self._gap = str(gap)
            return (yield from self._handle_gap(self._gap))
        except errors.ClusterUnavailable, errors.RaftInternal:
            yield from self._fail_over()
            return None

    def _receive(self, seconds: float) -> Operation[Result | None]:
        """Returns the next event if it arrives in time. Raises _Gap and ClusterUnavailable."""
        if self._failovers and self._open is None:
            yield from self._verify_history()
        query = {"wait": True, "waitIndex": self.after + 1, "recursive": self._recursive or None}
        outcome = yield from self._listen(get_request(self._path, query), seconds)
        if isinstance(outcome, Response):
            return self._read_event(outcome)
        self._check_cluster_id(outcome.head.headers.get("x-etcd-cluster-id"))
        self._confirm_member()
        if not self._is_verified and outcome.head.number("x-etcd-index") < self.after:
            yield from self._verify_history()  # The member may only lag.
        yield from self._check_silence()
        return None

    def _read_event(self, response: Response) -> Result | None:
        """Returns the event in a finished long poll, or None if it is not one to deliver."""
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            error = error_from_response(response)
            cleared = (_EVENT_INDEX_CLEARED, _WATCHER_CLEARED)
            if isinstance(error, errors.EtcdError) and error.code in cleared:
                raise _Gap(error.cause)
            raise error
        self._check_cluster_id(response.headers.get("x-etcd-cluster-id"))
        if not response.body.strip():
            # Without either header the body ends at EOF, so it may have been truncated.
            if response.headers.keys() & {"transfer-encoding", "content-length"}:
                self.after = max(self.after, response.number("x-etcd-index"))
            raise errors.ClusterUnavailable({self._endpoint: "the member has ended the watch"})
        event = read_result(response)
        self._confirm_member()
        if event.node.modified_index <= self.after:
            raise _Gap(_INDEX_WENT_BACK)
        self.after = event.node.modified_index
        return event if self._matches(event) else None

    def _matches(self, event: Result) -> bool:
        """Returns whether a watcher that was registered at the time would have received `event`.

        From its history the server also reports hidden keys, and the deletion of any directory
        whose name is a string prefix of ours: of `/p` to a watcher of `/px` (v2 contract 10.3).
        """
        key = key_as_returned(self._key)
        prefix = "/" if key == "/" else key + "/"
        changed = event.node.key
        if changed == key:
            return True
        if changed.startswith(prefix):
            return not any(name.startswith("_") for name in changed[len(prefix) :].split("/"))
        return prefix.startswith(changed if changed == "/" else changed + "/")

    def _check_member(self) -> Operation[bool]:
        endpoint = self._current_endpoint()
        probe = Call(get_request("/v2/members/leader"), lambda response: None, endpoint)
        yield from exchange(probe, self._endpoints)
        if endpoint not in self._is_direct:
            # No v2 response names its member, so the member list has to tell.
            try:
                call = replace(cluster.members(), endpoint=endpoint)
                members = yield from exchange(call, self._endpoints)
            except errors.ApiError, errors.EtcdError, errors.InvalidAnswer:
                members = ()
            owners = [member for member in members if endpoint in member.client_urls]
            self._is_direct[endpoint] = len(members) == 1 or len(owners) == 1
        return self._is_direct[endpoint]

    def _copy(self, after: int) -> Watcher:
        endpoints = Endpoints([self._current_endpoint()])
        return Watcher(
            endpoints, self._given_key, recursive=self._recursive, after_index=after, on_gap="raise"
        )

    def _read_index(self) -> Operation[int]:
        # A directory may be large. Reading a missing key in it needs the same permission.
        path = f"{self._path.rstrip('/')}/_" if self._recursive else self._path
        call = Call(get_request(path, {"quorum": True}), parse_state, self._current_endpoint())
        _, index, cluster_id = yield from exchange(call, self._endpoints)
        self._check_cluster_id(cluster_id)
        return index

    def _verify_history(self) -> Operation[None]:
        """Raises _Gap if the cluster was replaced, or has lost events that were delivered."""
        if (yield from self._read_index()) < self.after:
            raise _Gap(_INDEX_WENT_BACK)
        self._is_verified = True

    def _handle_gap(self, cause: str) -> Operation[Resync]:
        """Reads the current state in place of the lost events, or raises EventIndexCleared."""
        self._open = None
        yield from self._end_silence()
        if self._on_gap == "raise":
            raise errors.EventIndexCleared(
                _EVENT_INDEX_CLEARED, "Events are lost", cause, self.after
            )
        lost_from = self.after + 1
        # A quorum read is at least as new as any event that was delivered before.
        node, self.after, self._cluster = yield from self._read_state(recursive=self._recursive)
        self._gap = None
        self._confirm_member()
        return Resync(node, self.after, lost_from)

    def _read_state(self, *, recursive: bool) -> Operation[_State]:
        request = get_request(self._path, {"quorum": True, "recursive": recursive or None})
        return exchange(Call(request, parse_state), self._endpoints)

    def _check_cluster_id(self, cluster_id: str | None) -> None:
        """Raises _Gap if a response comes from a different cluster than the first one did."""
        self._cluster = self._cluster or cluster_id
        if cluster_id not in (None, self._cluster):
            raise _Gap(_OTHER_CLUSTER)


def parse_state(response: Response) -> _State:
    index = response.number("x-etcd-index")
    cluster_id = response.headers.get("x-etcd-cluster-id")
    try:
        return read_result(response).node, index, cluster_id
    except errors.KeyNotFound, errors.NotDirectory:
        return None, index, cluster_id
