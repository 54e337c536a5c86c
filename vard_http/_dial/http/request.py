"""Requests, and their encoding."""

import base64
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias
from urllib.parse import SplitResult, unquote_to_bytes

_ZONE: Final = re.compile(r"%.*(?=\])")

Headers: TypeAlias = Sequence[tuple[str, str]]
"""Names and values. Each character stands for one byte, as in Latin-1."""


@dataclass(frozen=True, slots=True)
class Request:
    """A request for `target`, which is sent as it is, from the server at the URL `origin`.

    A `repeatable` request is sent again if a pooled connection turns out to be closed. Once
    the request is written, `on_sent` gets a function that half-closes its connection.
    """

    method: str
    origin: str
    target: str
    headers: Headers = ()
    body: bytes | None = None
    repeatable: bool = False
    on_sent: Callable[[Callable[[], None]], object] | None = None

    def encode(self, server: SplitResult, proxy: SplitResult | None) -> bytes:
        """Adds Host, Content-Length, and the credentials in both URLs. Raises ValueError."""
        target = self.target
        given = {name.lower() for name, _ in self.headers}
        defaults = [("Host", authority(server)), *credentials("Authorization", server)]
        if self.body is not None or self.method in ("POST", "PUT"):
            defaults.append(("Content-Length", str(len(self.body or b""))))
        if proxy is not None and server.scheme == "http":  # https goes through a tunnel
            target = f"http://{authority(server)}{target}"
            defaults += credentials("Proxy-Authorization", proxy)
        headers = [(name, value) for name, value in defaults if name.lower() not in given]
        return encode_head(self.method, target, [*headers, *self.headers]) + (self.body or b"")


def encode_head(method: str, target: str, headers: Headers) -> bytes:
    """Encodes the request line and the headers.

    Raises ValueError for a line break, with which a value could add headers of its own.
    """
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers)]
    if any("\r" in line or "\n" in line for line in lines):
        raise ValueError("a line break in the head of a request")
    return "\r\n".join([*lines, "", ""]).encode("latin-1")


def authority(url: SplitResult) -> str:
    """Returns the host and port in ASCII, without the credentials and an IPv6 address's zone."""
    address = _ZONE.sub("", url.netloc.rpartition("@")[2])
    if address.isascii():
        return address
    host, colon, port = address.partition(":")
    try:
        return host.encode("idna").decode() + colon + port
    except UnicodeError:
        raise OSError("invalid host name") from None


def credentials(header: str, url: SplitResult) -> Headers:
    """Returns the header for the `user:password@` in a URL, if it has any."""
    if url.username is None:
        return []
    pair = unquote_to_bytes(f"{url.username}:{url.password or ''}")
    return [(header, f"Basic {base64.b64encode(pair).decode()}")]
