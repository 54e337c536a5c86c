"""Replays v2 exchanges recorded from etcd 3.4.23 against a server.

tests/data/golden/ORIGIN has the format.
"""

import re
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cache

import msgspec

from tests.e2e.conformance.comparison import Placeholders, describe_difference
from tests.e2e.conformance.departures import (
    V2_DEPARTURES,
    V2_REPLACED_FORMS,
    without_repeated_events,
)
from tests.harness.clients.http1 import Head, MalformedResponse, Response
from tests.harness.clients.wire import (
    FORM,
    Connection,
    ConnectionEnded,
    Incoming,
    ReadTimeout,
    open_watch,
    request_bytes,
)
from tests.harness.paths import DATA
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

GOLDEN_FILE = DATA / "golden" / "etcd-v2-golden.jsonl"

WATCH_QUIET_SECONDS = 0.05
"""After its expected events, a watch is observed this long for unexpected ones."""

_CREATED = re.compile(r',"createdIndex":\d+')


class BodyGen(msgspec.Struct, frozen=True):
    """Describes a body that is too large to record: `prefix`, then `count` times `fill`."""

    prefix: str
    fill: str
    count: int


class Request(msgspec.Struct, frozen=True):
    """Holds a recorded request, which is sent `repeat` times."""

    method: str
    path: str
    headers: dict[str, str]
    body: str | None
    repeat: int = 1
    body_gen: BodyGen | None = None


class RecordedResponse(msgspec.Struct, frozen=True):
    """Holds etcd's response to a request."""

    status: int
    headers: dict[str, str]
    body: str


class Step(msgspec.Struct, frozen=True, rename={"is_async": "async"}, forbid_unknown_fields=True):
    """Holds one line of the golden file."""

    scenario: str
    step: int
    request: Request
    response: RecordedResponse
    start_index: int | None = None
    flags: tuple[str, ...] = ()
    note: str = ""
    extra: dict[str, str] = {}
    delay_ms: int = 0
    compare: str = "bytes"
    is_async: bool = False
    until_step: int = -1
    finished: bool = True


@dataclass(frozen=True)
class Scenario:
    """Holds the steps that are replayed on one fresh server."""

    name: str
    steps: tuple[Step, ...]

    @property
    def flags(self) -> tuple[str, ...]:
        """Returns the server's flags except --enable-v2, which the harness always passes."""
        return tuple(flag for flag in self.steps[0].flags if flag != "--enable-v2")

    @property
    def is_timed(self) -> bool:
        """Returns whether the responses depend on the time between the steps (see clock.py)."""
        return any(step.delay_ms or '"ttl":' in step.response.body for step in self.steps)


@dataclass(frozen=True)
class Mismatch:
    """Describes a step whose response differs from the recorded one."""

    step: Step
    what: str

    def __str__(self) -> str:
        request = self.step.request
        return (
            f"{self.step.scenario}[{self.step.step}] {request.method} {request.path}"
            f" headers={request.headers} body={request.body!r}\n{self.what}"
        )


@cache
def load() -> dict[str, Scenario]:
    """Returns all scenarios by name, in the order of the file, without the departures."""
    lines = GOLDEN_FILE.read_bytes().splitlines()
    steps = [msgspec.json.decode(line, type=Step) for line in lines]
    steps = [
        _with_replaced_form(step)
        for step in steps
        if step.step not in V2_DEPARTURES.get(step.scenario, ())
    ]
    names = dict.fromkeys(step.scenario for step in steps)
    return {
        name: Scenario(name, tuple(step for step in steps if step.scenario == name))
        for name in names
    }


def _with_replaced_form(step: Step) -> Step:
    form = V2_REPLACED_FORMS.get(step.scenario, {}).get(step.step)
    if form is None:
        return step
    request = msgspec.structs.replace(step.request, headers={"Content-Type": FORM}, body=form)
    return msgspec.structs.replace(step, request=request)


def replay(
    scenario: Scenario,
    server: Server,
    *,
    created: bool = True,
    after: Callable[[Step], None] = lambda _: None,
    sleep: Callable[[float], None] = time.sleep,
) -> list[Mismatch]:
    """Sends the steps to a fresh server, and returns those whose responses differ.

    If `created` is false, createdIndex is not compared. `after` is called after each step.
    """
    with server.connect() as connection:
        return list(Replay(scenario, server, connection, created).run(after, sleep))


@dataclass
class OpenWatch:
    step: Step
    incoming: Incoming


@dataclass
class Replay:
    """Replays one scenario. A subclass can send the requests through another client."""

    scenario: Scenario
    server: Server
    connection: Connection
    created: bool
    watches: list[OpenWatch] = field(default_factory=list)

    def __post_init__(self) -> None:
        own = self.server.endpoint
        self.placeholders = Placeholders(
            {"<id>": own.member_id, "<client_url>": own.client_url, "<peer_url>": own.peer_url}
        )

    def run(
        self, after: Callable[[Step], None], sleep: Callable[[float], None]
    ) -> Iterator[Mismatch]:
        for step in self.scenario.steps:
            if step.delay_ms:
                sleep(step.delay_ms / 1000)
            try:
                problem = self._open(step) if step.is_async else self._exchange(step)
            except (ConnectionEnded, ReadTimeout, MalformedResponse) as error:
                problem = f"  no response: {error!r}"
                self._reconnect()
            if problem is not None:
                yield Mismatch(step, problem)
            yield from self._check_watches(step.step)
            after(step)
        for watch in self.watches:
            watch.incoming.connection.close()

    def _exchange(self, step: Step) -> str | None:
        request = self._bytes(step.request)
        for _ in range(step.request.repeat):
            response = self._send(request, step.request.method)
        return self._compare(step, response)

    def _send(self, request: bytes, method: str) -> Response:
        self.connection.send(request)
        response = self.connection.read(method)
        if response.head.get("Connection") == "close":
            self._reconnect()
        return response

    def _reconnect(self) -> None:
        self.connection.close()
        self.connection = self.server.connect()

    def _body(self, request: Request) -> bytes | None:
        body: bytes | None = None
        if request.body is not None:
            body = self.placeholders.fill(request.body).encode()
        elif request.body_gen is not None:
            body = (
                request.body_gen.prefix + request.body_gen.fill * request.body_gen.count
            ).encode()
        return body

    def _bytes(self, request: Request) -> bytes:
        path = self.placeholders.fill(request.path)
        return request_bytes(request.method, path, request.headers, self._body(request))

    def _compare(self, step: Step, response: Response) -> str | None:
        head = head_difference(step, response.head)
        if head is not None or step.compare == "status":
            return head
        return self._difference(step, response.body, step.compare)

    def _difference(self, step: Step, body: bytes, mode: str) -> str | None:
        expected = self.placeholders.fill(step.response.body)
        if step.is_async:
            expected = without_repeated_events(expected.encode()).decode()
            body = without_repeated_events(body)
        if not self.created:
            expected = _CREATED.sub("", expected)
            body = _CREATED.sub("", body.decode("utf-8", "surrogateescape")).encode(
                "utf-8", "surrogateescape"
            )
        return describe_difference(mode, expected, body, self.placeholders)

    def _open(self, step: Step) -> str | None:
        incoming = open_watch(self.server.port, self.placeholders.fill(step.request.path))
        self.watches.append(OpenWatch(step, incoming))
        return head_difference(step, incoming.wait_head())

    def _check_watches(self, number: int) -> Iterator[Mismatch]:
        """Compares the watches that are due after step `number`.

        They stay connected until the scenario ends, because stats-store[78] still counts one.
        """
        for watch in self.watches:
            if watch.step.until_step != number:
                continue
            problem = self._watch_difference(watch)
            if problem is not None:
                yield Mismatch(watch.step, problem)

    def _watch_difference(self, watch: OpenWatch) -> str | None:
        def difference() -> str | None:
            if watch.incoming.finished != watch.step.finished:
                return f"  finished: expected {watch.step.finished}, got {watch.incoming.finished}"
            return self._difference(watch.step, watch.incoming.body, "bytes")

        deadline = time.monotonic() + TIMEOUT_SECONDS
        while difference() is not None and time.monotonic() < deadline:
            watch.incoming.pump(0.02)
            if watch.incoming.finished:
                break
        while watch.incoming.pump(WATCH_QUIET_SECONDS):
            pass
        return difference()


def head_difference(step: Step, head: Head) -> str | None:
    recorded = step.response
    if head.status != recorded.status:
        return f"  status: expected {recorded.status}, got {head.status}"
    if step.compare == "status":
        return None
    expected: dict[str, str | None] = {
        "Content-Type": recorded.headers.get("Content-Type"),
        "X-Etcd-Index": recorded.headers.get("X-Etcd-Index"),
        "Allow": recorded.headers.get("Allow"),
        "Location": step.extra.get("Location"),
    }
    got = {name: _case_sensitive_header(head, name) for name in expected}
    return None if got == expected else f"  headers: expected {expected}, got {got}"


def _case_sensitive_header(head: Head, name: str) -> str | None:
    """Returns the header with exactly this spelling, or None."""
    return next((value for key, value in head.headers if key == name), None)


def main() -> None:
    """Prints the mismatches: `python -m tests.e2e.conformance.golden etcd|vard [SCENARIO...]`."""
    total = equal = 0
    for name, scenario in load().items():
        if len(sys.argv) > 2 and name not in sys.argv[2:]:
            continue
        with start_server("vard" if sys.argv[1] == "vard" else "etcd", scenario.flags) as server:
            mismatches = replay(scenario, server)
        total += len(scenario.steps)
        equal += len(scenario.steps) - len({mismatch.step.step for mismatch in mismatches})
        for mismatch in mismatches:
            print(mismatch)
    print(f"{equal}/{total} equal")


if __name__ == "__main__":
    main()
