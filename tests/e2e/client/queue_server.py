"""Simulates a v2 server with one lock queue, in memory and in virtual time."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.harness.in_process.client_steps import REFUSED, RESET, drive, error, form, make_response
from vard_http.client.model import Response
from vard_http.client.transport.exchange import Attempt, Failure, Listen, Open, Operation, Outcome

DIRECTORY = "/v2/keys/_locks/l/"


@dataclass
class Key:
    key: str
    value: str
    created: int
    expires: float

    def node(self) -> dict[str, Any]:
        indexes = {"createdIndex": self.created, "modifiedIndex": self.created}
        return {"key": self.key, "value": self.value, **indexes}


@dataclass
class QueueServer:
    """Handles create (logged as POST), refresh, delete, list and watch as etcd does.

    `lose` lists methods whose next response is dropped after the request was applied. `delay` lists
    methods whose next request appears to fail, and is applied only by `execute_delayed`. While
    `down`, connections are refused; while it `hangs`, requests time out; while `full`, writes are
    rejected. `at` schedules a callback in virtual time.
    """

    now: float = 100.0
    index: int = 10
    keys: dict[str, Key] = field(default_factory=dict)
    deleted: dict[str, int] = field(default_factory=dict)
    lose: list[str] = field(default_factory=list)
    delay: list[str] = field(default_factory=list)
    delayed: list[Attempt] = field(default_factory=list)
    down: bool = False
    hangs: bool = False
    full: bool = False
    log: list[str] = field(default_factory=list)
    scheduled: list[tuple[float, Callable[[], object]]] = field(default_factory=list)
    _polled: str | None = None

    def run(self, operation: Operation[Any], step=None) -> Any:
        """Drives an operation to its end."""
        return drive(operation, self.respond, self.sleep, step)

    def at(self, time: float, callback: Callable[[], object]) -> None:
        self.scheduled.append((time, callback))

    def sleep(self, seconds: float) -> None:
        end = self.now + seconds
        for time, callback in sorted(self.scheduled, key=lambda entry: entry[0]):
            if time <= end:
                self.now = max(self.now, time)
                self.scheduled.remove((time, callback))
                callback()
        self.now = end
        for key in [each for each in self.keys.values() if each.expires <= self.now]:
            self.delete(key.key)

    def execute_delayed(self) -> None:
        """Applies the requests that were delayed."""
        for attempt in self.delayed:
            self.execute(attempt)
        self.delayed.clear()

    def join(self, value: str = "other o", ttl: float = 1000.0, key: str = "") -> str:
        """Adds another client's entry to the queue and returns its key."""
        self.index += 1
        key = key or f"/_locks/l/{self.index:020}"
        self.keys[key] = Key(key, value, self.index, self.now + ttl)
        return key

    def delete(self, key: str) -> None:
        self.index += 1
        del self.keys[key]
        self.deleted[key] = self.index

    def respond(self, step: Attempt | Listen) -> Outcome:
        if self.down:
            self.sleep(0.1)
            return REFUSED
        if isinstance(step, Listen):
            assert self._polled is not None
            return self.poll(self._polled, step.seconds)
        if self.hangs:
            self.sleep(5.0 if step.timeout is None else step.timeout)
            return RESET
        method = "POST" if b"prevExist=false" in (step.request.body or b"") else step.request.method
        self.log.append(method)
        if self.full and method in ("POST", "PUT"):
            return error(300, 500, "etcdserver: mvcc: database space exceeded")
        if method in self.delay:
            self.delay.remove(method)
            self.delayed.append(step)
            return RESET
        outcome = self.execute(step)
        if method in self.lose:
            self.lose.remove(method)
            return RESET
        return outcome

    def execute(self, attempt: Attempt) -> Response | Failure | Open:
        request = attempt.request
        parts = urlsplit(request.target)
        key = parts.path.removeprefix("/v2/keys")
        given = form(request.body)
        if given.get("prevExist") == "false":
            if key in self.keys:
                return error(105, 412, key, self.index)
            made = self.keys[self.join(given["value"], int(given["ttl"]), key)]
            return make_response(201, {"action": "create", "node": made.node()}, self.index)
        if parts.path == "/v2/members/leader":
            return make_response(200, {})
        if parts.path == "/v2/members":
            member = {"id": "1", "name": "a", "peerURLs": [], "clientURLs": [attempt.endpoint]}
            return make_response(200, {"members": [member]})
        if parts.path == DIRECTORY:
            nodes = [each.node() for each in reversed(self.keys.values())]
            listing = {"key": key, "dir": True, "nodes": nodes}
            return make_response(200, {"action": "get", "node": listing}, self.index)
        if "wait" in parse_qs(parts.query):
            self._polled = key
            return self.poll(key, request.hold or 0.0)
        if key not in self.keys:
            return error(100, 404, key, self.index)
        node = self.keys[key]
        if request.method == "DELETE":
            self.delete(key)
        elif request.method == "PUT":
            self.index += 1
            node.expires = self.now + int(given["ttl"])
        return make_response(200, {"action": request.method, "node": node.node()}, self.index)

    def poll(self, key: str, seconds: float) -> Response | Open:
        end = self.now + seconds
        while key not in self.deleted and self.now < end:
            self.sleep(min(0.1, end - self.now))
        if key not in self.deleted:
            return Open(make_response(200, None, self.index))
        event = {"key": key, "modifiedIndex": self.deleted[key], "createdIndex": 1}
        return make_response(200, {"action": "delete", "node": event}, self.index)
