"""A request of an endpoint beside /v2/keys, read to its end, and answers given in many places."""

from collections.abc import Mapping
from typing import Final

import msgspec

from vard_http.net.responses import Headers as Headers
from vard_http.net.responses import Response as Response
from vard_http.v2.api.authorizer import Credentials
from vard_http.v2.store import json_string

JSON: Final = b"application/json"
TEXT: Final = b"text/plain; charset=utf-8"
CONTENT_JSON: Final = (b"Content-Type", JSON)
TOO_LARGE: Final = "http: request body too large"


def plain_error(status: int, text: bytes, *headers: tuple[bytes, bytes]) -> Response:
    """What Go's http.Error sends."""
    plain = (b"Content-Type", TEXT), (b"X-Content-Type-Options", b"nosniff")
    return Response(status, (*headers, *plain), text + b"\n")


def without_cors(answer: Response) -> Response:
    """Without CORS headers; the answer may be shared."""
    return msgspec.structs.replace(answer, cors=False)


def not_found() -> Response:
    return plain_error(404, b"404 page not found")


def method_not_allowed(allowed: bytes) -> Response:
    """The path exists, but not for this method; `allowed` as etcd spells it."""
    return plain_error(405, b"Method Not Allowed", (b"Allow", allowed))


class Request(msgspec.Struct, frozen=True):
    """`path` is decoded and cleaned, `query` raw; `headers` have lower-case names.

    `peer_names` are the common names of a verified client certificate's chain, `address` is the
    client's. Headers and body may hold passwords, and are not shown.
    """

    method: bytes
    path: bytes
    query: bytes
    headers: Mapping[bytes, bytes]
    body: bytes
    peer_names: tuple[bytes, ...] = ()
    address: str = ""

    @property
    def credentials(self) -> Credentials:
        """What it shows of its sender."""
        authorization = self.headers.get(b"authorization", b"")
        return Credentials(authorization, self.peer_names, self.address)

    def __repr__(self) -> str:
        return f"Request({self.method!r}, {self.path!r})"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return [("method", self.method), ("path", self.path)]


def message_response(status: int, text: str | bytes, *headers: tuple[bytes, bytes]) -> Response:
    """The errors of all that is not a key: no newline at the end."""
    raw = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text
    return Response(status, (CONTENT_JSON, *headers), b'{"message":%b}' % json_string(raw))
