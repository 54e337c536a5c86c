"""Runs the steps of a v2 differential test on two servers, and reports the first difference."""

import json
import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from urllib.parse import quote

from tests.e2e.conformance.administration import (
    comparable,
    describe_mismatch,
    reports_watcher_count,
)
from tests.e2e.conformance.departures import without_repeated_events
from tests.e2e.conformance.expiry import SENTINEL_KEY
from tests.e2e.conformance.generator import Generator
from tests.e2e.conformance.normaliser import (
    body_difference,
    portable_pair,
    raw_difference,
    response_difference,
)
from tests.e2e.conformance.observed_state import ObservedState
from tests.e2e.conformance.side import NoResponse, Received, Side, WatchedBody
from tests.e2e.conformance.steps import (
    AdminRequest,
    ExpectContinue,
    Expire,
    MalformedRequest,
    OpenWatch,
    OwnConnection,
    SingleRequest,
    Step,
    bytes_sent,
)
from tests.harness.clients.http1 import Response
from tests.harness.clients.wire import request_bytes
from tests.harness.samples import v2_vocabulary as words
from tests.harness.timeouts import TIMEOUT_SECONDS

WATCH_QUIET_SECONDS = 0.03
"""Once two watches have delivered the same, they are observed this long for further events."""

_SORTED = re.compile(rb"[?&]sorted=(?:1|t|T|true|TRUE|True)[& ]")


# A report of a difference shows one of these for each server.
Observation = Received | WatchedBody | bytes


@dataclass(frozen=True)
class Difference:
    """Describes the first step at which the servers responded differently.

    `done` lists all steps up to and including it.
    """

    seed: int
    number: int
    step: Step
    what: str
    left: Observation
    right: Observation
    done: tuple[Step, ...] = ()


class _DifferenceFound(Exception):
    def __init__(self, step: Step, what: str, left: Observation, right: Observation) -> None:
        super().__init__(what)
        self.step = step
        self.what = what
        self.left = left
        self.right = right


@dataclass
class Runner:
    """Drives two servers that are in the same state, and tracks the watches open on both."""

    left: Side
    right: Side
    skip: frozenset[str] = frozenset()
    observed: ObservedState = field(default_factory=ObservedState)
    watches: list[OpenWatch] = field(default_factory=list)
    timeout: float = TIMEOUT_SECONDS
    """Watches and watcher counts have this many seconds to become equal."""

    def run(self, seed: int, count: int) -> Difference | None:
        """Runs one seed from an empty tree. After a difference, the servers must be replaced."""
        generator = Generator(seed, self.observed, self.skip)
        return self.replay(seed, (generator.next() for _ in range(count)))

    def replay(self, seed: int, steps: Iterable[Step]) -> Difference | None:
        """Runs `steps` from an empty tree, drawing each after the previous one has completed."""
        done: list[Step] = []
        try:
            self._reset()
            self._do_all(steps, done)
        except _DifferenceFound as found:
            return _to_difference(found, seed, done)
        return None

    def replay_one(self, step: Step) -> Difference | None:
        """Runs one step on the current state."""
        try:
            self._do(step)
        except _DifferenceFound as found:
            return _to_difference(found, 0, [step])
        return None

    def _do_all(self, steps: Iterable[Step], done: list[Step]) -> None:
        for step in steps:
            done.append(step)
            self._do(step)
        self._compare_watches()

    def _reset(self) -> None:
        """Empties both trees with the same requests."""
        self.observed.nodes.clear()
        names = {*words.COMMON_NAMES, *words.HIDDEN_NAMES, *words.ODD_NAMES, SENTINEL_KEY, b"raw"}
        for name in sorted(names | self._listed_names()):
            target = b"/v2/keys/" + name + b"?recursive=true"
            self._exchange(SingleRequest("reset", request_bytes("DELETE", target), "DELETE"))
        self._exchange(
            SingleRequest("reset", request_bytes("GET", b"/v2/keys?recursive=true"), "GET")
        )

    def _listed_names(self) -> set[bytes]:
        listing = SingleRequest("reset", request_bytes("GET", b"/v2/keys"), "GET")
        root = self.left.exchange(listing)
        self.right.exchange(listing)  # This keeps the two servers' request counters equal.
        if not isinstance(root, Response):
            return set()
        nodes = json.loads(root.body)["node"].get("nodes", [])
        return {quote(node["key"][1:], safe="").encode() for node in nodes}

    def _do(self, step: Step) -> None:
        match step:
            case SingleRequest():
                self._exchange(step)
            case OwnConnection():
                self._compare_sequences(step, lambda side: side.send_on_new_connection(step))
            case ExpectContinue():
                self._compare_sequences(step, lambda side: side.send_with_expect(step))
            case MalformedRequest():
                self._send_malformed(step)
            case OpenWatch():
                self._open_watch(step)
            case Expire():
                self._expire(step)
            case AdminRequest():
                self._administer(step)

    def _exchange(self, request: SingleRequest) -> None:
        left = self.left.exchange(request)
        right = self.right.exchange(request)
        what = _difference(request, left, right)
        if what is not None and not (
            request.method == "HEAD" and self._head_differs_only_by_times(request)
        ):
            raise _DifferenceFound(request, what, left, right)
        if isinstance(left, Response):
            self.observed.observe(request, left)

    def _head_differs_only_by_times(self, request: SingleRequest) -> bool:
        """Returns whether two HEAD responses differ only because the omitted body has times.

        That is so if the GET responses are equal, and each HEAD announces the length of its GET.
        """
        as_get = SingleRequest(
            request.category, b"GET" + request.data.removeprefix(b"HEAD"), "GET", request.key
        )
        heads = [self.left.exchange(request), self.right.exchange(request)]
        gets = [self.left.exchange(as_get), self.right.exchange(as_get)]
        if _difference(as_get, *gets) is not None or not all(
            isinstance(response, Response) and b'"expiration"' in response.body for response in gets
        ):
            return False
        return all(_framing(head) == _framing(get) for head, get in zip(heads, gets, strict=True))

    def _compare_sequences(self, step: Step, act: Callable[[Side], tuple[Received, ...]]) -> None:
        left = act(self.left)
        right = act(self.right)
        if len(left) != len(right):
            raise _DifferenceFound(step, "numbers of responses differ", left[-1], right[-1])
        for one, other in zip(left, right, strict=True):
            what = _difference(step, one, other)
            if what is not None:
                raise _DifferenceFound(step, what, one, other)

    def _send_malformed(self, step: MalformedRequest) -> None:
        left = self.left.send_malformed(step)
        right = self.right.send_malformed(step)
        what = raw_difference(left, right)
        if what is not None:
            raise _DifferenceFound(step, what, left, right)

    def _open_watch(self, step: OpenWatch) -> None:
        left = self.left.open_watch(step)
        right = self.right.open_watch(step)
        what = _difference(step, left, right)
        if what is not None:
            raise _DifferenceFound(step, what, left, right)
        self.watches.append(step)

    def _expire(self, step: Expire) -> None:
        """Runs the step and watches the sentinel expire. Polling would skew the counters."""
        self._exchange(step.sentinel)
        target = step.sentinel_target + b"?wait=true&waitIndex=%d" % (self.observed.index + 1)
        for request in step.requests:
            self._exchange(request)
        for side in (self.left, self.right):
            event = side.wait_for(target)
            if not (isinstance(event, Response) and b'"action":"expire"' in event.body):
                raise _DifferenceFound(
                    step, f"{side.name}: the sentinel did not expire", event, event
                )
        self._exchange(
            SingleRequest(step.category, request_bytes("GET", b"/v2/keys?recursive=true"), "GET")
        )

    def _administer(self, step: AdminRequest) -> None:
        deadline = time.monotonic() + self.timeout
        while True:
            left = self.left.administer(step)
            right = self.right.administer(step)
            what = self._administered_difference(step, left, right)
            if what is None:
                return
            if not reports_watcher_count(step) or time.monotonic() > deadline:
                raise _DifferenceFound(step, what, left, right)
            time.sleep(0.02)

    def _administered_difference(
        self, step: AdminRequest, left: Received, right: Received
    ) -> str | None:
        if not (isinstance(left, Response) and isinstance(right, Response)):
            return _difference(step, left, right)
        left, right = portable_pair(left, right)
        left_parts = comparable(step, left, self.left.own)
        right_parts = comparable(step, right, self.right.own)
        return None if left_parts == right_parts else describe_mismatch(left_parts, right_parts)

    def _compare_watches(self) -> None:
        """Compares what all open watches have received, and closes them."""
        for number, step in enumerate(self.watches):
            what = self._watch_difference(number)
            if what is not None:
                left = self.left.watched(number)
                right = self.right.watched(number)
                raise _DifferenceFound(step, f"watch: {what}", left, right)
        self.left.close_watches()
        self.right.close_watches()
        self.watches.clear()

    def _watch_difference(self, number: int) -> str | None:
        deadline = time.monotonic() + self.timeout
        quiet = False
        while True:
            what = _watched_difference(self.left.watched(number), self.right.watched(number))
            if (what is None and quiet) or time.monotonic() > deadline:
                return what
            # Waiting for the first watch gives the others time too, so they need not wait again.
            wait = WATCH_QUIET_SECONDS if number == 0 or what is not None else 0.0
            moved = [side.pump(number, wait) for side in (self.left, self.right)]
            quiet = not any(moved)


def format_difference(difference: Difference, names: tuple[str, str], before: int = 6) -> str:
    """Formats the last `before` steps, the failing request and both responses for a reader."""
    found = difference
    earlier = [step for step in found.done if step is not found.step][-before:]
    lines = [f"seed {found.seed}, step {found.number}: {found.what}"]
    lines += [f"  before: {_summarize(step)}" for step in earlier]
    lines += [f"  sent ({found.step.category}): {_clip(bytes_sent(found.step))}"]
    lines += [
        f"  {names[0]}: {_format_observation(found.left)}",
        f"  {names[1]}: {_format_observation(found.right)}",
    ]
    return "\n".join(lines)


def _to_difference(found: _DifferenceFound, seed: int, done: list[Step]) -> Difference:
    return Difference(seed, len(done), found.step, found.what, found.left, found.right, tuple(done))


def _difference(step: Step, left: Received, right: Received) -> str | None:
    if isinstance(left, Response) and isinstance(right, Response):
        in_order = isinstance(step, SingleRequest) and _SORTED.search(step.data) is not None
        return response_difference(left, right, any_order=not in_order)
    if isinstance(left, NoResponse) and isinstance(right, NoResponse):
        return None if left == right else "failures differ"
    return "only one responded"


def _watched_difference(left: WatchedBody, right: WatchedBody) -> str | None:
    bodies = without_repeated_events(left.body), without_repeated_events(right.body)
    what = body_difference(*bodies, any_order=False)
    if what is None and left.ended != right.ended:
        return "only one has ended"
    return what


def _framing(received: Received) -> tuple[str | None, str | None] | None:
    if not isinstance(received, Response):
        return None
    return received.head.get("Content-Length"), received.head.get("Transfer-Encoding")


def _summarize(step: Step) -> str:
    data = bytes_sent(step)
    line, _, rest = data.partition(b"\r\n")
    body = rest.partition(b"\r\n\r\n")[2]
    return f"[{step.category}] {_clip(line, 160)} {_clip(body, 120) if body else ''}"


def _format_observation(received: Observation) -> str:
    if not isinstance(received, Response):
        return _clip(received, 1500) if isinstance(received, bytes) else str(received)[:3000]
    head = received.head
    lines = [f"{head.version} {head.status} {head.reason}"]
    lines += [f"{name}: {value}" for name, value in head.headers]
    lines += [f"chunks {received.chunks}"] if received.chunks else []
    return "\n    ".join([*lines, _clip(received.body, 1500)])


def _clip(data: bytes, size: int = 600) -> str:
    return repr(data)[1:] if len(data) <= size else repr(data[:size])[1:] + f"… ({len(data)} bytes)"
