"""Implements v3 watches that neither lose nor repeat events across reconnects.

On every new connection the watcher starts from the revision after its last event. Before that, it
checks that the cluster still has the same history (_history_check.py). While a member is silent,
the watcher sends it a linearizable read every ten seconds, which succeeds only if the member has a
leader. If another member responds, as behind a load balancer, it also opens a probe watch.
"""

from collections.abc import Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import Any, NamedTuple

from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.model import Response
from vard_http.client.requests import Data, json_request
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Open, Operation
from vard_http.client.v3._history_check import Header, HistoryCheck
from vard_http.client.v3.keys import key_range
from vard_http.client.v3.messages import (
    Api,
    KeyValue,
    LineSplitter,
    Refused,
    read_key,
    read_response,
    read_stream_message,
)
from vard_http.client.watching import BaseWatcher


class Compacted(ClientError):
    """The watch needs events from `wanted` on, but the cluster has them only from `revision` on.

    This happens after a compaction, and after the cluster was restored or replaced.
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
        self._key = key
        self._is_prefix = prefix
        self._range = key_range(key, prefix)
        self._history = HistoryCheck(api, self._range)
        self._member_id: str | None = None
        """The member that has the current stream."""
        self._gap: Compacted | None = None
        """Is raised once the queued events are delivered. A later check might not see it again."""
        self._wants_previous = previous
        self._lines = LineSplitter()
        self._token = api.token
        """The token with which the current stream was opened."""

    def start(self) -> Operation[None]:
        if self.after < 0:
            self.after = (yield from self._history.sample_if_needed(None)).revision

    def poll(self, seconds: float) -> Operation[Event | None]:
        if not self.queue and self._gap is None:
            try:
                yield from self._receive(seconds)
            except Compacted as gap:
                self._gap = gap
            except (ClusterUnavailable, Refused) as error:
                if isinstance(error, Refused) and not error.is_transient:
                    raise
                yield from self._fail_over()
        if not self.queue:
            if self._gap is not None:
                raise Compacted(self.after + 1, self._gap.revision)
            return None
        return self.take_queued()

    def take_queued(self) -> Event:
        queue = self.queue
        event = queue[0]
        # Several events can share a revision, which is complete only after the last of them.
        self.after = queue[1].kv.revision - 1 if len(queue) > 1 else event.kv.revision
        del queue[0]  # After a call such as `popleft`, Ctrl-C could lose the event.
        return event

    def _receive(self, seconds: float) -> Operation[None]:
        """Opens the stream if necessary, and queues the events that arrive within `seconds`.

        Raises ClusterUnavailable if the member has failed, and Compacted and Refused.
        """
        if self._open is None:
            if self._failovers:
                yield from self._verify_history()
            elif self._api.token is None:
                yield from self._history.read_header(None)  # logs in as a side effect
            self._lines = LineSplitter()
            self._token = self._api.token
        create = {**self._range, "start_revision": self.after + 1, "progress_notify": True}
        if self._wants_previous:
            create["prev_kv"] = True
        request = json_request("POST", "/v3/watch", {"create_request": create}, self._api.token)
        position = self.after
        outcome = yield from self._listen(replace(request, streamed=True), seconds)
        response = outcome.head if isinstance(outcome, Open) else outcome
        try:
            self._handle_response(response)
        except Refused as error:
            yield from self._recover(error)
            return
        if not isinstance(outcome, Open):
            raise ClusterUnavailable({self._endpoint: "the member has ended the stream"})
        # A member that is cut off still sends progress notifications, but with the same revision.
        is_within_message = response.body and not response.body.endswith(b"\n")
        if self.queue or self.after > position or is_within_message:
            yield from self._end_silence()
        else:
            yield from self._check_silence()

    def _recover(self, error: Refused) -> Operation[None]:
        """Prepares to reopen the stream with a new token, or raises if that cannot help."""
        self._open = None
        is_stale = self._api.is_stale_token(error)
        # etcd 3.5.1 reports an expired token as "permission denied", so any token is suspect.
        if is_stale or (self._token and not error.is_transient):
            yield from self._read_index()  # logs in if needed
            if self._api.token != self._token:
                return
        if is_stale:
            raise ClusterUnavailable({self._endpoint: str(error)})
        raise error

    def _verify_history(self) -> Operation[None]:
        """Raises Compacted if the cluster was replaced, or has lost events that were delivered."""
        endpoint = self._current_endpoint()
        header = yield from self._history.read_header(endpoint)
        if header.revision < self.after or not (
            yield from self._history.is_same_history(header, self.after, endpoint)
        ):
            raise Compacted(self.after + 1, header.revision + 1)

    def _check_member(self) -> Operation[bool]:
        header = yield from self._history.sample_if_needed(self._current_endpoint())
        if header.revision < self.after:  # the cluster was restored from a backup
            raise Compacted(self.after + 1, header.revision + 1)
        return header.member_id == self._member_id

    def _read_index(self) -> Operation[int]:
        return (yield from self._history.read_header(self._current_endpoint())).revision

    def _copy(self, after: int) -> Watcher:
        watcher = Watcher(self._api, self._key, prefix=self._is_prefix, revision=after + 1)
        watcher._endpoints = Endpoints([self._current_endpoint()])
        return watcher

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
        header = Header.of(result)
        self._member_id = header.member_id
        self._history.record_cluster(header)
        self._confirm_member()
        for fields in result.get("events", ()):
            event = Event(read_key(fields["kv"]), fields.get("type") == "DELETE")
            if "prev_kv" in fields:
                event.previous = read_key(fields["prev_kv"])
            self.queue.append(event)
            self._history.record_event(event.kv, deleted=event.deleted)
        is_progress_notification = not result.get("events") and not result.get("created")
        if is_progress_notification and not self.queue:
            self.after = max(self.after, header.revision)
