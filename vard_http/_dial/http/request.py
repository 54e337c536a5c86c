"""Requests, and the headers that they get by default."""

import base64
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import SplitResult, unquote_to_bytes

import h11

_ZONE: Final = re.compile(r"%.*(?=\])")

type Headers = Sequence[tuple[str, str]]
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

    def head(self, server: SplitResult, proxy: SplitResult | None) -> h11.Request:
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
        return make_head(self.method, target, [*headers, *self.headers])


def make_head(method: str, target: str, headers: Headers) -> h11.Request:
    """Returns the request line and the headers. Raises ValueError if HTTP does not allow them."""
    fields = [(name.encode(), value.strip(" \t").encode("latin-1")) for name, value in headers]
    try:
        return h11.Request(method=method, target=target, headers=fields)
    except h11.LocalProtocolError:
        # h11's message would quote the header, which may hold a password.
        raise ValueError("the request has an invalid method, path or header") from None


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
