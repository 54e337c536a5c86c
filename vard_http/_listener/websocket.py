"""Defines a WebSocket's interface, and checks its opening handshake (RFC 6455, 4.2).

websocket_connection.py implements `WebSocket` for the built-in listener.
"""

import hashlib
import re
from base64 import b64encode
from collections.abc import Mapping
from typing import Final, Protocol

from vard_http._listener.responses import Headers

VERSION: Final = b"13"

_KEY: Final = re.compile(rb"[A-Za-z0-9+/]{22}==")  # These are 16 bytes in base64.
_ACCEPT_SUFFIX: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455 fixes this value.


class WebSocket(Protocol):
    """Exchanges messages with one client. Pings are handled below this interface."""

    async def receive(self) -> bytes | None:
        """Returns the next text or binary message, or None once the connection is closing."""

    async def send(self, part: bytes, *, last: bool) -> None:
        """Sends a part of a text message in UTF-8, and waits until the client accepts more.

        The `last` part ends the message. Raises ConnectionError if the client has left.
        """


def wants_websocket(method: bytes, headers: Mapping[bytes, bytes]) -> bool:
    """Returns whether a request is for an upgrade to a WebSocket. Names are in lower case."""
    if method != b"GET" or headers.get(b"upgrade", b"").lower() != b"websocket":
        return False
    return b"upgrade" in header_tokens(headers.get(b"connection", b"").lower())


def header_tokens(value: bytes) -> list[bytes]:
    """Splits a header's value at its commas."""
    return [token.strip() for token in value.split(b",")]


def handshake_error(headers: Mapping[bytes, bytes]) -> bytes | None:
    """Returns why an upgrade request is invalid, or None if it is valid."""
    if headers.get(b"sec-websocket-version") != VERSION:
        return b"websocket: Sec-WebSocket-Version must be " + VERSION
    if not _KEY.fullmatch(headers.get(b"sec-websocket-key", b"")):
        return b"websocket: Sec-WebSocket-Key must be 16 bytes in base64"
    return None


def accept_headers(headers: Mapping[bytes, bytes], subprotocol: bytes | None) -> Headers:
    """Returns the headers of the 101 response to a valid upgrade request."""
    key = headers[b"sec-websocket-key"]
    digest = hashlib.sha1(key + _ACCEPT_SUFFIX, usedforsecurity=False).digest()
    accepted = (
        (b"Upgrade", b"websocket"),
        (b"Connection", b"Upgrade"),
        (b"Sec-WebSocket-Accept", b64encode(digest)),
    )
    return (*accepted, (b"Sec-WebSocket-Protocol", subprotocol)) if subprotocol else accepted
