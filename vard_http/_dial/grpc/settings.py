"""The TLS context and the limits of a channel."""

import ssl
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelSettings:
    """Configures a channel. A time of None is no limit."""

    tls: ssl.SSLContext | None = None
    """None trusts the system's authorities. The channel makes the context offer only HTTP/2, so it
    cannot be shared with the HTTP client."""
    dial_seconds: float | None = 5.0
    request_seconds: float | None = None
    """A unary call fails after this long without sending or receiving anything."""
    keepalive_seconds: float | None = 10.0
    """After this much silence during a call, the server is pinged. By default etcd drops a client
    that pings more often than every five seconds."""
    keepalive_timeout_seconds: float | None = 20.0
    max_message_bytes: int = (1 << 31) - 1
    """Limits a response. The default is that of etcd's client."""
    window_bytes: int = 4 << 20
    """How far the server may get ahead of a call's reader, and so the most per round trip."""
