"""The `Request` that handlers receive, and common responses."""

from collections.abc import Mapping
from typing import Final

import msgspec

from vard_http._gocompat.encoding import json_string
from vard_http._listener.body import ReadPart
from vard_http._listener.departure import NO_DEPARTURE, Departure
from vard_http._listener.fairness.queues import Ticket
from vard_http._listener.responses import Headers as Headers
from vard_http._listener.responses import Response as Response

JSON: Final = b"application/json"
TEXT: Final = b"text/plain; charset=utf-8"
CONTENT_JSON: Final = (b"Content-Type", JSON)
TOO_LARGE: Final = "http: request body too large"


def plain_error(status: int, text: bytes, *headers: tuple[bytes, bytes]) -> Response:
    """Returns the plain-text response that Go's http.Error sends."""
    plain = (b"Content-Type", TEXT), (b"X-Content-Type-Options", b"nosniff")
    return Response(status, (*headers, *plain), text + b"\n")


def without_cors(response: Response) -> Response:
    """Returns a copy of `response` that gets no CORS headers. The original may be shared."""
    return msgspec.structs.replace(response, cors=False)


def not_found() -> Response:
    """Returns Go's default 404 response."""
    return plain_error(404, b"404 page not found")


def method_not_allowed(allowed: bytes) -> Response:
    """Returns a 405. `allowed` is the Allow header, spelled as etcd spells it."""
    return plain_error(405, b"Method Not Allowed", (b"Allow", allowed))


class Credentials(msgspec.Struct, frozen=True, gc=False):
    """Holds the parts of a request that identify its client. `repr` omits them.

    `authorization` is the Authorization header, or empty. `peer_names` are the common names in the
    verified certificate chain, the client's first. `address` is the client's IP address, and
    `agent` its User-Agent header.
    """

    authorization: bytes
    peer_names: tuple[bytes, ...] = ()
    address: str = ""
    agent: bytes = b""

    def __repr__(self) -> str:
        return "Credentials(...)"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return []


class Request(msgspec.Struct, frozen=True):
    """Holds a complete request. `repr` omits the headers and body, which may hold passwords.

    `path` is decoded and cleaned, `query` is raw, and `headers` has lower-case names. `peer_names`
    are the common names in the client's verified certificate chain, and `address` is its IP
    address. If the API is mounted in another application, `prefix` is the path at which, and
    `path` lacks it. A handler puts it before every path that it sends to the client.
    """

    method: bytes
    path: bytes
    query: bytes
    headers: Mapping[bytes, bytes]
    body: bytes
    peer_names: tuple[bytes, ...] = ()
    address: str = ""
    prefix: bytes = b""
    ticket: Ticket | None = None
    read_part: ReadPart | None = None
    """Reads the body of a duplex request, whose `body` is empty."""
    departure: Departure = NO_DEPARTURE

    @property
    def credentials(self) -> Credentials:
        """Returns the parts of the request that identify the client."""
        authorization = self.headers.get(b"authorization", b"")
        agent = self.headers.get(b"user-agent", b"")
        return Credentials(authorization, self.peer_names, self.address, agent)

    def __repr__(self) -> str:
        return f"Request({self.method!r}, {self.path!r})"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return [("method", self.method), ("path", self.path)]


def message_response(status: int, text: str | bytes, *headers: tuple[bytes, bytes]) -> Response:
    """Returns etcd's {"message": ...} error, which has no final newline, unlike a key error."""
    raw = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text
    return Response(status, (CONTENT_JSON, *headers), b'{"message":%b}' % json_string(raw))
