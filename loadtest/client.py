"""Sends single HTTP requests, for the setup steps that are not measured."""

import ssl
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any, NamedTuple

import orjson

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


class Response(NamedTuple):
    """Holds the status and the body of an HTTP response."""

    status: int
    body: bytes

    def json(self) -> Any:
        return orjson.loads(self.body)


class RequestFailed(RuntimeError):
    """A request got no response, or an unexpected one."""


def request(
    port: int,
    method: str,
    target: str,
    body: str | None = None,
    headers: dict[str, str] | None = None,
    timeout: float = 10.0,
    host: str = "127.0.0.1",
    tls: ssl.SSLContext | None = None,
) -> Response:
    """Sends a request on a new connection. Raises RequestFailed if there is no response."""
    if tls is None:
        connection = HTTPConnection(host, port, timeout=timeout)
    else:
        connection = HTTPSConnection(host, port, timeout=timeout, context=tls)
    with closing(connection):
        try:
            connection.request(method, target, body, headers or {})
            response = connection.getresponse()
            return Response(response.status, response.read())
        except (OSError, HTTPException) as error:
            raise RequestFailed(f"{method} {target} at port {port}: {error!r}") from error


def request_ok(
    port: int,
    method: str,
    target: str,
    body: str | None = None,
    headers: dict[str, str] | None = None,
) -> Response:
    """Calls `request`, and also raises RequestFailed for a status of 300 or more."""
    response = request(port, method, target, body, headers)
    if response.status >= 300:
        raise RequestFailed(f"{method} {target}: {response.status} {response.body[:200]!r}")
    return response
