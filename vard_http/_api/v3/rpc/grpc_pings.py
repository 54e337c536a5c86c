"""Detects gRPC clients that send PINGs too often (--grpc-keepalive-min-time)."""

from typing import Final

MIN_IDLE_PING_INTERVAL_SECONDS: Final = 7200.0
"""A client without open calls must wait this long between PINGs."""

_MAX_STRIKES: Final = 2
"""A client is allowed this many early PINGs in a row."""

_MAX_PINGS_EXAMINED: Final = _MAX_STRIKES + 2
"""This many PINGs in one read always violate the policy, even if the first one is excused."""


class PingPolicy:
    """Counts a strike for each PING of one client that arrives too soon after the previous one."""

    def __init__(self, min_interval_seconds: float) -> None:
        self._min_interval_seconds = min_interval_seconds
        self._last_ping_at = -MIN_IDLE_PING_INTERVAL_SECONDS
        self._sent_parts = -1
        self._strikes = 0

    def is_violated(self, count: int, sent_parts: int, now: float, *, idle: bool) -> bool:
        """Examines `count` new PINGs, and returns whether to disconnect the client.

        `sent_parts` counts the headers and data that the server has sent on the connection.
        """
        min_interval = MIN_IDLE_PING_INTERVAL_SECONDS if idle else self._min_interval_seconds
        for _ in range(min(count, _MAX_PINGS_EXAMINED)):
            if sent_parts != self._sent_parts:
                # A PING is excused if the server has sent something since the previous one.
                self._sent_parts = sent_parts
                self._strikes = 0
            elif now < self._last_ping_at + min_interval:
                self._strikes += 1
            self._last_ping_at = now
        return self._strikes > _MAX_STRIKES
