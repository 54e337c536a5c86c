"""Tells a member that the client of a forwarded request has left.

The member then treats the request as it would without a proxy: it executes a v3 write if it has a
leader and withdraws it if not, ends a watch, and takes a Lock or a Campaign out of its queue.
"""

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from vard_http._api.v2.form import Form
from vard_http._dial.http import Response
from vard_http._listener.departure import Departure, is_write

CHECK_INTERVAL_SECONDS: Final = 0.05
"""Most responses arrive sooner, so their connections to the member stay usable."""

WATCH_CHECK_INTERVAL_SECONDS: Final = 1.0
"""A proxy may have thousands of watches, and nothing depends on how soon one ends."""

_V3_PREFIXES: Final = (b"/v3", b"/ui/v3")
_QUEUE_PATHS: Final = (b"/lock/lock", b"/election/campaign")
_WATCH_PATHS: Final = (b"/watch", b"/election/observe")


def check_interval_seconds(method: bytes, path: bytes, query: bytes) -> float | None:
    """Returns how often to check whether a request's client has left, or None if that is moot."""
    if not path.startswith(_V3_PREFIXES):
        is_watch = not is_write(method, path) and b"wait" in Form(b"", query).values
        return WATCH_CHECK_INTERVAL_SECONDS if is_watch else None
    if is_write(method, path) or path.endswith(_QUEUE_PATHS):
        return CHECK_INTERVAL_SECONDS
    return WATCH_CHECK_INTERVAL_SECONDS if path.endswith(_WATCH_PATHS) else None


class DepartureRelay:
    """Half-closes the connection to a member if the client leaves before the response has ended."""

    def __init__(self, departure: Departure, interval_seconds: float | None) -> None:
        self.has_relayed = False
        self.response: Response | None = None
        """Once this is complete, the connection may already carry another client's request."""
        self._interval_seconds = interval_seconds
        self._departure = departure
        self._timer: asyncio.TimerHandle | None = None

    def start(self, half_close: Callable[[], None]) -> None:
        """Watches the client of a request that has just been sent, until `close`."""
        self.close()
        if self._interval_seconds is not None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._interval_seconds, self._check, half_close)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _check(self, half_close: Callable[[], None]) -> None:
        if self.response is not None and self.response.complete:
            return
        if self._departure.at < inf:
            self.has_relayed = True
            half_close()
        else:
            self.start(half_close)
