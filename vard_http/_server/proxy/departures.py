"""Tells a member that the client of a forwarded v3 request has left.

The member then treats the request as it would without a proxy: it executes a write if it has a
leader, withdraws it if not, and takes a Lock or a Campaign out of its queue.
"""

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from vard_http._listener.departure import Departure, is_write

CHECK_INTERVAL_SECONDS: Final = 0.05
"""Most responses arrive sooner, so their connections to the member stay usable."""

_V3_PREFIXES: Final = (b"/v3", b"/ui/v3")
_QUEUE_PATHS: Final = (b"/lock/lock", b"/election/campaign")


def depends_on_departure(method: bytes, path: bytes) -> bool:
    """Returns whether the effect of a request depends on whether its client has left."""
    return path.startswith(_V3_PREFIXES) and (is_write(method, path) or path.endswith(_QUEUE_PATHS))


class DepartureRelay:
    """Half-closes the connection to a member if the client leaves before the response begins."""

    def __init__(self, departure: Departure) -> None:
        self.has_relayed = False
        self._departure = departure
        self._timer: asyncio.TimerHandle | None = None

    def start(self, half_close: Callable[[], None]) -> None:
        """Watches the client of a request that has just been sent, until `close`."""
        self.close()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(CHECK_INTERVAL_SECONDS, self._check, half_close)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _check(self, half_close: Callable[[], None]) -> None:
        if self._departure.at < inf:
            self.has_relayed = True
            half_close()
        else:
            self.start(half_close)
