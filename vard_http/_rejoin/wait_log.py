"""Logs why a member waits, without repeating the reason at every attempt."""

import asyncio
from typing import Final

from vard_http._util.logger import Logger

log = Logger("rejoin")

LOG_INTERVAL_SECONDS: Final = 10.0


class WaitLog:
    def __init__(self, message: str) -> None:
        self._message = message
        self._reason = ""
        self._logged_at = 0.0

    def explain(self, reason: str) -> None:
        """Logs a new reason at once, and the same one again after an interval."""
        now = asyncio.get_running_loop().time()
        if reason != self._reason or now - self._logged_at > LOG_INTERVAL_SECONDS:
            self._reason = reason
            self._logged_at = now
            log.warning(self._message, reason=reason)
