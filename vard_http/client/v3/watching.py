"""Implements v3 watches that neither lose nor repeat events across reconnects.

On every new connection the watcher starts from the revision after its last event. While a member
is silent, the watcher sends it a linearizable read every ten seconds, which succeeds only if the
member has a leader.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import Any, NamedTuple

from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.model import Response
from vard_http.client.requests import Data, json_request
from vard_http.client.transport.exchange import Open, Operation
from vard_http.client.v3.keys import key_range
from vard_http.client.v3.messages import (
    Api,
    KeyValue,
    LineSplitter,
    Refused,
    read_keys,
    read_response,
    read_stream_message,
    rpc_call,
)
from vard_http.client.watching import LEADER_CHECK_INTERVAL_SECONDS, BaseWatcher


class Compacted(ClientError):
    """The watch needs events from `wanted` on, but the cluster has them only from `revision` on.

    This happens after a compaction, and after the cluster was restored from a backup.
    """

    def __init__(self, wanted: int, revision: int) -> None:
        super().__init__(wanted, revision)
        self.wanted = wanted
        self.revision = revision

    def __str__(self) -> str:
        return f"there are no events of revision {self.wanted} any more: {self.revision} is next"


class _EventFields(NamedTuple):
    kv: KeyValue
    deleted: bool


class Event(_EventFields):
    """Reports that a key was put or `deleted`. A deleted key has an empty value."""

    previous: KeyValue | None = None
    """The key before the event, if it existed and the watch requested it. This is not a field of
    the tuple, so `kv, deleted = event` works."""


class Watcher(BaseWatcher[Event]):
    """Holds the state of one v3 watch of a key or a prefix."""

    def __init__(
        self, api: Api, key: Data, *, prefix: bool, revision: int, previous: bool = False
    ) -> None:
        """Prepares to watch a key, or all keys with that prefix.

        `revision` is the first revision to report; 0 means the next one to be committed.
        """
        super().__init__(api.endpoints, revision - 1)
        self._api = api
        self._range = key_range(key, prefix)
        self._wants_previous = previous
        self._lines = LineSplitter()
        self._token = api.token
        """The token with which the current stream was opened."""
        self._events: deque[Event] = deque()

    def start(self) -> Operation[None]:
        if self.after < 0:
            self.after = yield from self._current_revision(None)

    def poll(self, seconds: float) -> Operation[Event | None]:
        if not self._events:
            try:
                yield from self._receive(seconds)
            except ClusterUnavailable:
                yield from self._fail_over()
        if not self._events:
            return None
        event = self._events.popleft()
        # Several events can share a revision, which is complete only after the last of them.
        self.after = self._events[0].kv.revision - 1 if self._events else event.kv.revision
        return event

    def _receive(self, seconds: float) -> Operation[None]:
        """Opens the stream if necessary, and queues the events that arrive within `seconds`."""
        if self._open is None:
            if self._api.token is None:
                yield from self._current_revision(None)  # logs in as a side effect
            self._lines = LineSplitter()
            self._token = self._api.token
        create = {**self._range, "start_revision": self.after + 1, "progress_notify": True}
        if self._wants_previous:
            create["prev_kv"] = True
        request = json_request("POST", "/v3/watch", {"create_request": create}, self._api.token)
        outcome = yield from self._listen(replace(request, streamed=True), seconds)
        if outcome is None:
            return
        try:
            self._handle_response(outcome.head if isinstance(outcome, Open) else outcome)
        except Refused as error:
            yield from self._recover(error)
            return
        if not isinstance(outcome, Open):  # the member ended the stream
            yield from self._fail_over()
        elif self._silent_seconds >= LEADER_CHECK_INTERVAL_SECONDS:
            self._silent_seconds = 0.0
            revision = yield from self._current_revision(self._current_endpoint())
            if revision < self.after:  # the cluster was restored from a backup
                raise Compacted(self.after + 1, revision + 1)

    def _recover(self, error: Refused) -> Operation[None]:
        """Prepares to reopen the stream after an error, or raises it if that cannot help."""
        self._open = None
        is_stale = self._api.is_stale_token(error)
        # etcd 3.5.1 reports an expired token as "permission denied", so any token is suspect.
        if is_stale or (self._token and not error.is_transient):
            yield from self._current_revision(self._current_endpoint())  # logs in if needed
            if self._api.token != self._token:
                return
        if not (is_stale or error.is_transient):
            raise error
        yield from self._fail_over()

    def _handle_response(self, response: Response) -> None:
        """Queues the events in a piece of the stream. Raises Compacted, Refused and V3Missing."""
        if response.status != HTTPStatus.OK:
            read_response(response)  # raises the error
        for line in self._lines.feed(response.body):
            if line.strip():
                self._handle_result(read_stream_message(line))

    def _handle_result(self, result: Mapping[str, Any]) -> None:
        """Queues the events of one WatchResponse. Raises Compacted and Refused."""
        if "compact_revision" in result:
            raise Compacted(self.after + 1, int(result["compact_revision"]))
        if result.get("canceled"):
            raise Refused(result.get("cancel_reason", "the watch was cancelled"), 0)
        self._failovers = 0
        for event in result.get("events", ()):
            (kv,) = read_keys((event["kv"],))
            self._events.append(Event(kv, event.get("type") == "DELETE"))
            if "prev_kv" in event:
                (self._events[-1].previous,) = read_keys((event["prev_kv"],))
        is_progress_notification = not result.get("events") and not result.get("created")
        if is_progress_notification and not self._events:
            self.after = max(self.after, int(result["header"]["revision"]))

    def _current_revision(self, endpoint: str | None) -> Operation[int]:
        """Returns the cluster's revision by a linearizable read at `endpoint`, or at any."""
        call = rpc_call("kv/range", {**self._range, "count_only": True})
        response = yield from self._api.exchange(replace(call, endpoint=endpoint))
        return int(response["header"]["revision"])
