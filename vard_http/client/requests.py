"""Requests: what is sent to whichever endpoint is next, and how its answer is to be read."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar
from urllib.parse import quote, urlencode

from vard_http.client.model import Response

T = TypeVar("T")
U = TypeVar("U")

Data = str | bytes
Parameters = Mapping[str, object]

FORM = "application/x-www-form-urlencoded"
JSON = "application/json"

# All that RFC 3986 lets stand in a path; `+` must not be read as a space by anybody.
_PATH_SAFE = "/:@!$&'()*,=~"

_FORM_ESCAPES = str.maketrans({"%": "%25", "&": "%26", "+": "%2B", ";": "%3B", " ": "+"})


@dataclass(frozen=True, slots=True)
class Request:
    """One HTTP request without its address.

    `target` is percent-encoded, with the query. `repeatable` says that sending it twice does no
    harm: reads, and writes that are made so that a second one changes nothing. A request with
    `hold` is a long poll: once its answer has begun, the end is waited for that many seconds,
    and it stays open then; of one that is `streamed` each piece is told. A `token` of the v3 API
    stands in place of name and password; with an empty one nobody is named.
    """

    method: str
    target: str
    body: bytes | None = None
    content_type: str | None = None
    repeatable: bool = False
    hold: float | None = None
    streamed: bool = False
    token: str | None = None


@dataclass(frozen=True, slots=True)
class Call(Generic[T]):
    """A request, and what its answer means.

    `endpoint` is the only one to ask, None for any. `final` says of an answer with status 5xx
    that it is meant: it is given to `read`, and no other endpoint is asked. `timeout` is in seconds
    for each endpoint, None for the client's.
    """

    request: Request
    read: Callable[[Response], T]
    endpoint: str | None = None
    final: bool = False
    timeout: float | None = None

    def repeatable(self) -> Call[T]:
        """The same, for a write that may be sent again though it may have happened."""
        return replace(self, request=replace(self.request, repeatable=True))

    def returning(self, read: Callable[[T], U]) -> Call[U]:
        """The same, with what `read` makes of its result."""
        whole = self.read
        return Call(
            self.request,
            lambda response: read(whole(response)),
            self.endpoint,
            self.final,
            self.timeout,
        )


def raw(data: Data) -> bytes:
    """Raises TypeError for what is neither text nor bytes."""
    if isinstance(data, str):
        return data.encode(errors="surrogateescape")
    if isinstance(data, bytes):
        return data
    raise TypeError(f"keys and values are text or bytes, not {type(data).__name__}")


def clean_key(key: str) -> str:
    """The key as the server tells it: `a//b/` is `/a/b`.

    Raises ValueError for `.` and `..`, which the server takes for steps in a path and not for
    names.
    """
    names = [name for name in key.split("/") if name]
    if "." in names or ".." in names:
        raise ValueError(f"a key cannot have a part named . or ..: {key!r}")
    return "/" + "/".join(names)


def key_path(key: str) -> str:
    """The percent-encoded path of a key: `a b` is `/v2/keys/a%20b`. Raises ValueError.

    Bytes that are not UTF-8 stand in it as Python has them in arguments and file names
    (`surrogateescape`).
    """
    # The root keeps its slash: guest's `/*` lets it read `/v2/keys/`, but not `/v2/keys`.
    return "/v2/keys" + quote(clean_key(key), safe=_PATH_SAFE, errors="surrogateescape")


def with_query(path: str, query: Parameters) -> str:
    """`path` with those parameters that are not None; booleans as etcd spells them."""
    text = urlencode(_given(query), errors="surrogateescape")
    return f"{path}?{text}" if text else path


def get_request(path: str, query: Parameters | None = None) -> Request:
    """A read."""
    return Request("GET", with_query(path, query or {}), repeatable=True)


def form_request(method: str, path: str, parameters: Parameters) -> Request:
    """A write with its parameters in a form, which is no longer than needed.

    Forms may have 10 MiB; so only what would be misread is written as an escape.
    """
    given = _given(parameters)
    form = "&".join(f"{name}={value.translate(_FORM_ESCAPES)}" for name, value in given)
    return Request(method, path, form.encode(errors="surrogateescape"), FORM)


def json_request(method: str, path: str, value: Any, token: str | None = None) -> Request:
    """A write with a JSON body."""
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
    """Any request, for what has no method. Answers of any status are returned.

    Raises OutcomeUnknown, ClusterUnavailable; ValueError for a form and JSON at once.
    """
    if form is not None and json is not None:
        raise ValueError("a request has a form or JSON, not both")
    if not path.startswith("/"):
        raise ValueError(f"the path must begin with a slash: {path!r}")
    method = method.upper()
    target = with_query(quote(path, safe=_PATH_SAFE + "%"), query or {})
    made = Request(method, target)
    if form is not None:
        made = form_request(method, target, form)
    elif json is not None:
        made = json_request(method, target, json)
    made = replace(made, repeatable=method in ("GET", "HEAD", "OPTIONS"))
    return Call(made, lambda response: response, endpoint, final=True, timeout=timeout)


def _given(parameters: Parameters) -> list[tuple[str, str]]:
    return [
        (name, str(value).lower() if isinstance(value, bool) else str(value))
        for name, value in parameters.items()
        if value is not None
    ]
