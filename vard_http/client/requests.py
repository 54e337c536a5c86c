"""Defines `Request` and `Call`, and encodes paths, queries and request bodies."""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import quote, urlencode

from vard_http.client.model import Response

Data = str | bytes
Parameters = Mapping[str, object]

FORM = "application/x-www-form-urlencoded"
JSON = "application/json"

# RFC 3986 allows these unescaped in a path. `+` is escaped so that it cannot be read as a space.
_PATH_SAFE = "/:@!$&'()*,=~"

_ESCAPED_BYTE = re.compile("[\udc80-\udcff]")
"""`surrogateescape` decodes each byte that is not UTF-8 to one of these."""

_FORM_ESCAPES = str.maketrans({"%": "%25", "&": "%26", "+": "%2B", ";": "%3B", " ": "+"})


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request that is not yet bound to an endpoint.

    `target` is the percent-encoded path and query. `repeatable` means that sending the request
    twice is harmless, as for reads and idempotent writes. `hold` makes it a long poll: once the
    headers have arrived, the executor waits that many seconds for the body to end, and otherwise
    leaves the response open. `streamed` delivers each piece of the body as it arrives. A v3 `token`
    replaces the client's name and password, and an empty one sends no credentials. A v3 request is
    repeated over gRPC if the JSON gateway rejects the certificate, unless it is `json_only`. A
    `verbatim` request is not repeated under another path if it is denied.
    """

    method: str
    target: str
    body: bytes | None = None
    content_type: str | None = None
    repeatable: bool = False
    hold: float | None = None
    streamed: bool = False
    token: str | None = None
    json_only: bool = False
    verbatim: bool = False


@dataclass(frozen=True, slots=True)
class Call[T]:
    """Pairs a request with the function that converts its response into a result.

    `endpoint` restricts the call to one endpoint; None allows any. With `final`, a 5xx response is
    passed to `read` instead of causing a failover. `timeout` is in seconds for each endpoint; None
    means the client's timeout. A read with `optional_quorum` could do without one, and says so if
    it fails.
    """

    request: Request
    read: Callable[[Response], T]
    endpoint: str | None = None
    final: bool = False
    timeout: float | None = None
    optional_quorum: bool = False

    def repeatable(self) -> Call[T]:
        """Returns a copy that may be sent again even if it has already been applied."""
        return replace(self, request=replace(self.request, repeatable=True))

    def returning[U](self, read: Callable[[T], U]) -> Call[U]:
        """Returns a copy whose result is converted by `read`."""
        read_response = self.read
        return Call(
            self.request,
            lambda response: read(read_response(response)),
            self.endpoint,
            self.final,
            self.timeout,
            self.optional_quorum,
        )


def raw(data: Data) -> bytes:
    """Returns `data` as bytes. Raises TypeError if it is neither str nor bytes."""
    if isinstance(data, str):
        return data.encode(errors="surrogateescape")
    if isinstance(data, bytes):
        return data
    raise TypeError(f"keys and values are text or bytes, not {type(data).__name__}")


def clean_key(key: str) -> str:
    """Normalizes a key as the server does: `a//b/` becomes `/a/b`.

    Raises ValueError for `.` and `..`, which the server would resolve instead of treating as names.
    """
    names = [name for name in key.split("/") if name]
    if "." in names or ".." in names:
        raise ValueError(f"a key cannot have a part named . or ..: {key!r}")
    return "/" + "/".join(names)


def key_as_returned(key: str) -> str:
    """Returns a key as v2's JSON has it, with U+FFFD for each byte that is not UTF-8."""
    return _ESCAPED_BYTE.sub("\ufffd", raw(key).decode(errors="surrogateescape"))


def key_path(key: str) -> str:
    """Returns a key's percent-encoded path: `a b` becomes `/v2/keys/a%20b`. Raises ValueError.

    Bytes that are not UTF-8 are given as surrogates, as in Python's file names (`surrogateescape`).
    A slash at the end stays, because the permission `/shop/*` covers `/shop/` but not `/shop`.
    """
    path = clean_key(key)
    if key.endswith("/") and path != "/":
        path += "/"
    return "/v2/keys" + quote(path, safe=_PATH_SAFE, errors="surrogateescape")


def with_other_spelling(request: Request) -> Request | None:
    """Returns the request for `/v2/keys/shop` if this is for `/v2/keys/shop/`, or the reverse.

    Both name the same directory, but a permission may allow only one of them. Only a read gets a
    slash, so that the permission `/shop/*` does not replace or delete `/shop` unasked.
    """
    path, mark, query = request.target.partition("?")
    if request.verbatim or not re.fullmatch("/v2/keys/.+", path):
        return None
    if path.endswith("/"):
        return replace(request, target=path[:-1] + mark + query)
    return replace(request, target=f"{path}/{mark}{query}") if request.method == "GET" else None


def encode(parameters: Parameters) -> str:
    """Returns the parameters that are not None as a query string."""
    return urlencode(_format_parameters(parameters), errors="surrogateescape")


def with_query(path: str, query: Parameters) -> str:
    """Appends the parameters that are not None to `path`. Booleans become `true` and `false`."""
    text = encode(query)
    return f"{path}?{text}" if text else path


def get_request(path: str, query: Parameters | None = None) -> Request:
    """Returns a repeatable GET request."""
    return Request("GET", with_query(path, query or {}), repeatable=True)


def form_request(method: str, path: str, parameters: Parameters) -> Request:
    """Returns a request with a form-encoded body.

    The server limits forms to 10 MiB, so only the characters that it would misread are escaped.
    """
    given = _format_parameters(parameters)
    form = "&".join(f"{name}={value.translate(_FORM_ESCAPES)}" for name, value in given)
    return Request(method, path, form.encode(errors="surrogateescape"), FORM)


def json_request(method: str, path: str, value: Any, token: str | None = None) -> Request:
    """Returns a request with a JSON body."""
    return Request(method, path, json.dumps(value).encode(), JSON, token=token)


def request(
    method: str,
    path: str,
    *,
    query: Parameters | None = None,
    form: Parameters | None = None,
    json: Any = None,
    endpoint: str | None = None,
    timeout: float | None = None,
) -> Call[Response]:
    """Sends an arbitrary request and returns the response, whatever its status.

    Raises OutcomeUnknown and ClusterUnavailable, and ValueError if both `form` and `json` are
    given.
    """
    if form is not None and json is not None:
        raise ValueError("a request has a form or JSON, not both")
    if not path.startswith("/"):
        raise ValueError(f"the path must begin with a slash: {path!r}")
    method = method.upper()
    target = with_query(quote(path, safe=_PATH_SAFE + "%"), query or {})
    built = Request(method, target)
    if form is not None:
        built = form_request(method, target, form)
    elif json is not None:
        built = json_request(method, target, json)
    built = replace(built, repeatable=method in ("GET", "HEAD", "OPTIONS"), verbatim=True)
    return Call(built, lambda response: response, endpoint, final=True, timeout=timeout)


def _format_parameters(parameters: Parameters) -> list[tuple[str, str]]:
    return [
        (name, str(value).lower() if isinstance(value, bool) else str(value))
        for name, value in parameters.items()
        if value is not None
    ]
