"""What a server needs to carry out the writes of a client that has left.

A script may send a write and close the connection without reading the response. It cannot learn
that the write was dropped, so a write that has arrived whole is executed as if its client had
stayed. Only reads are dropped. The handler can learn of the `Departure`: v3 withdraws a write that
would have to wait for a leader.
"""

import asyncio
import re
from collections.abc import Callable
from math import inf
from typing import Final, Protocol

import msgspec

from vard_http._util import clocks

DEADLINE_SECONDS: Final = 60.0
"""Ends such a write if its own timeout has not, as in a proxy whose member hangs."""

_POSTED_READS: Final = re.compile(
    rb"""(/ui)?(
        /v3(beta)?/(
            kv/range | (kv/)?lease/(leases|timetolive) | cluster/member/list | election/leader
            | maintenance/(hash|hashkv|snapshot|status)
            | auth/(authenticate|status|(user|role)/(get|list))
            | watch | election/observe | lock/lock | election/campaign
        )
        | (/vard)?/(changes|describe|history|locks|search|slow|traffic|(v2-)?usage|watchers)
    )""",
    re.VERBOSE,
)
"""A lock or a campaign counts as a read: a client that has left must not be given the lock."""


def is_write(method: bytes, path: bytes) -> bool:
    """Returns whether a request has an effect that its client may want without a response."""
    if method == b"POST":
        return not _POSTED_READS.fullmatch(path)
    return method in (b"PUT", b"DELETE")


class Departure(Protocol):
    """Tells the handler of a request whether its client has left."""

    @property
    def at(self) -> float:
        """Returns the monotonic() time at which the client left, or `inf` while it stays."""


class RecordedDeparture(msgspec.Struct, gc=False):
    """Implements `Departure` for a server that is told when a client leaves.

    As in Go's server, a client that has closed its sending side counts as gone.
    """

    at: float = inf

    def record(self) -> None:
        self.at = min(self.at, clocks.monotonic())


class PolledDeparture:
    """Implements `Departure` for another program's server. It is dated to the request's arrival."""

    def __init__(self, transport: asyncio.BaseTransport | None) -> None:
        self._transport = transport
        self._arrived_at = clocks.monotonic()

    @property
    def at(self) -> float:
        has_left = self._transport is None or self._transport.is_closing()
        return self._arrived_at if has_left else inf


class _NoDeparture:
    at: Final = inf


NO_DEPARTURE: Final[Departure] = _NoDeparture()
"""Stands for a client whose requests are cancelled when it leaves, or that cannot leave."""


class DiscardingTransport(asyncio.Transport):
    """Replaces the transport of a client that has left. Closing it calls `on_lost` soon."""

    def __init__(self, lost: asyncio.BaseTransport, on_lost: Callable[[None], object]) -> None:
        names = ("peername", "sockname", "sslcontext")
        super().__init__({name: lost.get_extra_info(name) for name in names})
        self._on_lost: Callable[[None], object] | None = on_lost

    def write(self, data: object) -> None:
        """Discards `data`."""

    def get_write_buffer_size(self) -> int:
        return 0

    def pause_reading(self) -> None:
        """Does nothing, because there is nothing to read."""

    resume_reading = pause_reading

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self._on_lost is None

    def close(self) -> None:
        if self._on_lost is not None:
            asyncio.get_running_loop().call_soon(self._on_lost, None)
            self._on_lost = None

    abort = close
