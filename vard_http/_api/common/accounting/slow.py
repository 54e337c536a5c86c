"""Lists and logs slow requests, with the phases in which they spent their time.

Neither the list nor the log has values or credentials.
"""

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple

import msgspec

from vard_http._api.common.accounting.model import MAX_KEY_BYTES, Api, Client, Operation
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("requests")

MAX_LISTED_REQUESTS: Final = 500

EXAMINED_PER_SECOND: Final = 20
"""An overloaded member has only slow requests. Beyond this many, only slower ones are examined."""

_SLOWER_FACTOR: Final = 1.25

MAX_LOG_BURST_LINES: Final = 10
"""After a burst of this many lines, one line is logged per second."""

type BusyTime = Callable[[float, float], float]
"""Returns how many seconds between two monotonic times were spent on some activity."""


class Thresholds(msgspec.Struct, frozen=True):
    """Holds the durations beyond which a request counts as slow.

    A request is slow after `apply` seconds of disk and read, or `request` seconds in total.
    """

    apply: float = inf
    request: float = inf


class Timeline(NamedTuple):
    """Holds the monotonic times at which a request passed from one phase to the next."""

    received_at: float
    started_at: float
    decided_at: float
    responded_at: float
    ended_at: float
    streamed_read_seconds: float = 0.0
    """A large response is read while it is sent, and that took this long."""


class Phases(msgspec.Struct, frozen=True):
    """Divides the duration of a request, in seconds (docs/guides/monitoring.md)."""

    queue: float
    consensus: float
    disk: float
    read: float
    send: float


class SlowRequest(msgspec.Struct, frozen=True):
    """Describes a slow request, which ended `at` milliseconds after 1970 on `member`."""

    at: int
    member: str
    api: Api
    client: Client
    method: str
    key: bytes | None
    range_end: bytes
    received: int
    sent: int
    status: str
    seconds: float
    phases: Phases


class SlowLog:
    """Holds the latest slow requests of one member."""

    def __init__(
        self, member: str, thresholds: Thresholds, writing: BusyTime, applying: BusyTime
    ) -> None:
        """Starts an empty list of the slow requests of `member`.

        `writing` measures the member's disk writes, and `applying` its slow log entries.
        """
        self._member = member
        self.thresholds = thresholds
        self._writing = writing
        self._applying = applying
        self.requests: deque[SlowRequest] = deque(maxlen=MAX_LISTED_REQUESTS)
        self.min_seconds = min(thresholds.apply, thresholds.request)
        """Callers pass a request to `examine` only if it took longer than this."""
        self._examined = 0
        self._longest_seconds = 0.0
        self._log_credit_lines = MAX_LOG_BURST_LINES
        self._unlogged = 0

    def tick(self) -> None:
        """Renews the limits on examining and logging. It must be called once per second."""
        self.min_seconds = min(self.thresholds.apply, self.thresholds.request)
        self._examined = 0
        self._longest_seconds = 0.0
        self._log_credit_lines = min(self._log_credit_lines + 1, MAX_LOG_BURST_LINES)

    def examine(self, operation: Operation, timeline: Timeline) -> None:
        """Lists and logs a request if it exceeds a threshold."""
        seconds = timeline.ended_at - timeline.received_at
        self._examined += 1
        self._longest_seconds = max(self._longest_seconds, seconds)
        if self._examined >= EXAMINED_PER_SECOND:
            self.min_seconds = self._longest_seconds * _SLOWER_FACTOR
        phases = self._phases_of(timeline)
        if (
            seconds <= self.thresholds.request
            and phases.disk + phases.read <= self.thresholds.apply
        ):
            return
        request = SlowRequest(
            at=clocks.time_ns() // 1_000_000,
            member=self._member,
            api=operation.api,
            client=operation.client,
            method=operation.method,
            key=None if operation.key is None else operation.key[:MAX_KEY_BYTES],
            range_end=operation.range_end[:MAX_KEY_BYTES],
            received=operation.received_bytes,
            sent=operation.sent_bytes,
            status=operation.status,
            seconds=seconds,
            phases=phases,
        )
        self.requests.append(request)
        self._log(request)

    def _phases_of(self, timeline: Timeline) -> Phases:
        received_at, started_at, decided_at, responded_at, ended_at, streamed = timeline
        # A request does not record what it waits for, but the member records what it did then.
        waited = decided_at - started_at
        applying = self._applying(started_at, decided_at)
        disk = min(self._writing(started_at, decided_at), waited - applying)
        return Phases(
            queue=started_at - received_at,
            consensus=waited - applying - disk,
            disk=disk,
            read=applying + responded_at - decided_at + streamed,
            send=ended_at - responded_at - streamed,
        )

    def _log(self, request: SlowRequest) -> None:
        if not self._log_credit_lines:
            self._unlogged += 1
            return
        self._log_credit_lines -= 1
        phases = msgspec.structs.asdict(request.phases)
        fields = {
            "api": request.api,
            "method": request.method,
            **msgspec.structs.asdict(request.client),
            "key": _escape(request.key or b""),
            "range_end": _escape(request.range_end),
            "request_bytes": request.received,
            "response_bytes": request.sent,
            "status": request.status,
            "took": _milliseconds(request.seconds),
            **{name: _milliseconds(seconds) for name, seconds in phases.items()},
            "not_logged": self._unlogged or "",
        }
        self._unlogged = 0
        log.warning(
            "slow request", **{name: value for name, value in fields.items() if value != ""}
        )


def _escape(key: bytes) -> str:
    """Returns a key in printable ASCII, with escapes for all other bytes."""
    return key.decode("latin-1").encode("unicode_escape").decode()


def _milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:.1f}ms"
