"""This module implements v3 watches that neither lose nor repeat events across reconnects.

On every new connection the watcher starts from the revision after its last event. While a member
is silent, the watcher sends it a linearizable read every ten seconds, which succeeds only if the
member has a leader.
"""

import json
from collections import deque
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.exchange import Open, Operation
from vard_http.client.requests import Data, json_request
from vard_http.client.v3.keys import key_range
from vard_http.client.v3.messages import Api, KeyValue, LineSplitter, Refused, read_keys, rpc_call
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


class Event(NamedTuple):
    """An Event reports that a key was put or `deleted`. A deleted key has an empty value."""

    kv: KeyValue
    deleted: bool


class Watcher(BaseWatcher[Event]):
    """A Watcher holds the state of one v3 watch of a key or a prefix."""

    def __init__(self, api: Api, key: Data, *, prefix: bool, revision: int) -> None:
        """`revision` is the first revision to report; 0 means the next one to be committed."""
        super().__init__(api.endpoints, revision - 1)
        self._api = api
        self._range = key_range(key, prefix)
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
        request = json_request("POST", "/v3/watch", {"create_request": create}, self._api.token)
        outcome = yield from self._listen(replace(request, streamed=True), seconds)
        if not isinstance(outcome, Open):
            if outcome is not None:  # the member ended the stream
                yield from self._fail_over()
            return
        try:
            for line in self._lines.feed(outcome.head.body):
                self._handle_message(json.loads(line))
        except Refused as error:
            self._open = None
            is_stale = self._api.is_stale_token(error)
            # etcd 3.5.1 reports an expired token as "permission denied", so any token is suspect.
            if self._token or is_stale:
                yield from self._current_revision(self._current_endpoint())  # logs in if needed
            if self._api.token == self._token and not is_stale:
                raise
        if self._silent_seconds >= LEADER_CHECK_INTERVAL_SECONDS:
            self._silent_seconds = 0.0
            revision = yield from self._current_revision(self._current_endpoint())
            if revision < self.after:  # the cluster was restored from a backup
                raise Compacted(self.after + 1, revision + 1)

    def _handle_message(self, message: Any) -> None:
        """Queues the events of one WatchResponse. Raises Compacted and Refused."""
        result = message.get("result")
        if result is None:
            return  # this is an error message, after which the stream ends
        if "compact_revision" in result:
            raise Compacted(self.after + 1, int(result["compact_revision"]))
        if result.get("canceled"):
            raise Refused(result.get("cancel_reason", "the watch was cancelled"), 0)
        self._failovers = 0
        for event in result.get("events", ()):
            (kv,) = read_keys((event["kv"],))
            self._events.append(Event(kv, event.get("type") == "DELETE"))
        is_progress_notification = not result.get("events") and not result.get("created")
        if is_progress_notification and not self._events:
            self.after = max(self.after, int(result["header"]["revision"]))

    def _current_revision(self, endpoint: str | None) -> Operation[int]:
        """Returns the cluster's revision by a linearizable read at `endpoint`, or at any."""
        call = rpc_call("kv/range", {**self._range, "count_only": True})
        response = yield from self._api.exchange(replace(call, endpoint=endpoint))
        return int(response["header"]["revision"])


# Earlier releases used these names, and programs may still import them.
Watching = Watcher
