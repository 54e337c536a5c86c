"""Requests for any route, with awkward values in the path, the query, the headers and the body."""

import json
import re
from typing import NamedTuple
from urllib.parse import quote, urlencode

from tests.e2e.inputs.catalog import MAY_BLOCK, catalog
from tests.e2e.inputs.values import text
from tests.harness.clients.wire import FORM
from vard_http._api.v3.services.catalog import PATHS
from vard_http._history.request import HistoryQuery
from vard_http._monitoring.reports import messages as reports

REPORTS = {
    query.__name__.removesuffix("Query").lower(): query for query in reports.Query.__subclasses__()
}

_FLAGS = (
    *("dir", "noValueOnSuccess", "prevExist", "quorum", "recursive", "refresh", "serializable"),
    *("sorted", "stream", "values", "verbose", "wait"),
)
_NUMBERS = ("after", "limit", "prevIndex", "ttl", "waitIndex")
_TEXTS = ("exclude", "prevValue", "q")
_HEADERS = ("Accept", "Authorization", "Grpc-Timeout", "Origin", "User-Agent", "X-Forwarded-For")


class HttpRequest(NamedTuple):
    method: str
    target: str
    headers: dict
    body: bytes = b""
    may_block: bool = False


def requests_for(route, values):
    """Yields a request for each method of `route`."""
    for method in route.method_names or (b"GET", b"PUT", b"POST", b"DELETE"):
        path = _path(route, values)
        query = _parameters(values)
        headers = {"X-Vard-UI": "1", "Content-Type": "application/json"}
        if values.chance(0.2):
            headers[values.random.choice(_HEADERS)] = text(values.raw().replace(b"\r\n", b""))
        rpc = "/" + PATHS.get(re.sub(r"^(/ui)?/v3(beta)?/", "", path), "")
        if method not in (b"PUT", b"POST"):
            body = b""
        elif "/v2/keys" in path:
            headers["Content-Type"] = FORM
            body = urlencode({"value": values.raw()}).encode()
        else:
            if path.startswith("/v2/auth/") and route.is_subtree:
                path, document = _account(route.base, values)
            else:
                document = _document(path, rpc, values)
            body = _encode(document, values)
        may_block = rpc in MAY_BLOCK or "wait" in query or path.startswith("/ui/events")
        yield HttpRequest(method.decode(), f"{path}?{urlencode(query)}", headers, body, may_block)


def _path(route, values):
    if route.base == "/ui/v3":
        return f"/ui/v3/{values.random.choice(sorted(PATHS))}"
    if route.base == "/ui/v2":
        return f"/ui/v2/keys/{quote(values.raw())}"
    if not route.is_subtree or values.chance(0.2):
        return route.base
    if route.base in ("/v2/members", "/ui/status") and values.chance(0.7):
        return f"{route.base}/{values.member_id():x}"
    return f"{route.base}/{quote(values.raw())}"


def _parameters(values):
    parameters = {name: "true" for name in _FLAGS if values.chance(0.08)}
    for name in _NUMBERS:
        if values.chance(0.15):
            # Python calls a superscript a digit, and refuses to convert 5,000 digits.
            other = values.random.choice((1 << 64, "²", "9" * 5000, values.raw()))
            parameters[name] = values.integer() if values.chance(0.7) else other
    return parameters | {name: values.raw() for name in _TEXTS if values.chance(0.15)}


def _document(path, rpc, values):
    name = path.rpartition("/")[2]
    if rpc in catalog().request_types:
        return values.json_of(values.message(catalog().request_types[rpc]))
    if name in REPORTS or name == "history":
        return values.document(REPORTS.get(name, HistoryQuery))
    if name == "purge":
        return {"prefix": values.document(bytes)}
    # These are the fields of the routes that parse their JSON without a declared type.
    return {"peerURLs": [values.url()], "to": values.document(str), "Level": values.document(str)}


def _account(collection, values):
    """Returns the path and the body for a v2 user or role, whose name must be the same in both."""
    name = values.raw()
    names = values.document(list[str])
    if collection.endswith("users"):
        change = values.random.choice(("roles", "grant", "revoke"))
        document = {"user": text(name), "password": values.document(str), change: names}
    else:
        change = values.random.choice(("permissions", "grant", "revoke"))
        document = {"role": text(name), change: {"kv": {"read": names, "write": names}}}
    return f"{collection}/{quote(name)}", document


def _encode(document, values):
    """Sends text that is not UTF-8 either as it is, or as escaped lone surrogates."""
    if values.chance(0.02):
        return values.random.choice((values.raw(), b"[" * 5000))
    encoded = json.dumps(document, ensure_ascii=values.chance(0.5))
    return encoded.replace("\ud800", r"\ud800").encode(errors="surrogateescape")
