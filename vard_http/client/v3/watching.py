"""A watch of the v3 API: events from a revision on, at whichever member can tell them.

It asks for the revision behind the last event whenever it comes to a member, so nothing is lost or
told twice. A member that is silent is asked every ten seconds for something that only a member
with a leader can answer.
"""

import json
from collections import deque
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.exchange import Open, Operation
from vard_http.client.requests import Data, json_request
from vard_http.client.v3 import messages
from vard_http.client.v3.keys import key_range
from vard_http.client.v3.messages import Api, KeyValue, LineSplitter, Refused, read_keys
from vard_http.client.watching import LEADER_CHECK_INTERVAL_SECONDS, BaseWatcher


class Compacted(ClientError):
    """Events from `wanted` on are asked for, but the cluster has them from `revision` on only.

    That is so after a compaction, and after a cluster was restored from a backup.
    """

    def __init__(self, wanted: int, revision: int) -> None:
        super().__init__(wanted, revision)
        self.wanted = wanted
        self.revision = revision

    def __str__(self) -> str:
        return f"there are no events of revision {self.wanted} any more: {self.revision} is next"


class Event(NamedTuple):
    """A key that was put, or `deleted`; it has no value then."""

    kv: KeyValue
    deleted: bool


class Watcher(BaseWatcher[Event]):
    """The state of one watch of a key, or of all that begin with it."""

    def __init__(self, api: Api, key: Data, *, prefix: bool, revision: int) -> None:
        """`revision` is the first whose events are told; 0 stands for what comes now."""
        super().__init__(api.endpoints, revision - 1)
        self._api = api
        self._span = key_range(key, prefix)
        self._lines, self._token = LineSplitter(), api.token
        self._events: deque[Event] = deque()

    def start(self) -> Operation[None]:
        if self.after < 0:
            self.after = yield from self._newest(None)

    def poll(self, seconds: float) -> Operation[Event | None]:
        if not self._events:
            try:
                yield from self._gather(seconds)
            except ClusterUnavailable:
                yield from self._move_on()
        if not self._events:
            return None
        event = self._events.popleft()
        self.after = self._events[0].kv.revision - 1 if self._events else event.kv.revision
        return event

    def _gather(self, seconds: float) -> Operation[None]:
        if self._open is None:
            if self._api.token is None:
                yield from self._newest(None)
            self._lines, self._token = LineSplitter(), self._api.token
        wanted = {**self._span, "start_revision": self.after + 1, "progress_notify": True}
        request = json_request("POST", "/v3/watch", {"create_request": wanted}, self._api.token)
        outcome = yield from self._listen(replace(request, streamed=True), seconds)
        if not isinstance(outcome, Open):
            if outcome is not None:
                yield from self._move_on()
            return
        try:
            for line in self._lines.feed(outcome.head.body):
                self._take(json.loads(line))
        except Refused as refusal:
            self._open = None
            if self._token or self._api.forgives(refusal):  # etcd 3.5.1 just denies an old token
                yield from self._newest(self._asked())  # which logs in again, if that is needed
            if self._api.token == self._token and not self._api.forgives(refusal):
                raise
        if self._quiet >= LEADER_CHECK_INTERVAL_SECONDS:
            self._quiet = 0.0
            if (newest := (yield from self._newest(self._asked()))) < self.after:
                raise Compacted(self.after + 1, newest + 1)  # the cluster was set back

    def _take(self, answer: Any) -> None:
        if (result := answer.get("result")) is None:
            return  # an error, behind which the answer ends
        if "compact_revision" in result:
            raise Compacted(self.after + 1, int(result["compact_revision"]))
        if result.get("canceled"):
            raise Refused(result.get("cancel_reason", "the watch was cancelled"), 0)
        self._fruitless = 0
        for event in result.get("events", ()):
            (kv,) = read_keys((event["kv"],))
            self._events.append(Event(kv, event.get("type") == "DELETE"))
        if not result.get("events") and not result.get("created") and not self._events:
            self.after = max(self.after, int(result["header"]["revision"]))

    def _newest(self, endpoint: str | None) -> Operation[int]:
        call = messages.rpc_call("kv/range", {**self._span, "count_only": True})
        answer = yield from self._api.exchange(replace(call, endpoint=endpoint))
        return int(answer["header"]["revision"])
