"""This Locust file has users that never pause, so their requests a second show capacity.

Each reads and writes in turn. Without their pauses, the users of locustfile.py would not do: a
server that reads faster would get a larger share of reads, and so different work than the others.
That file still provides the keys and the options, such as `--api`.

The users write prepared requests to a socket. Even a FastHttpUser costs as much processor time for
a request as a whole cluster, so it would measure the capacity of Locust.
"""

from __future__ import annotations

import json
import random
import socket
import time
from functools import cache
from itertools import product
from typing import NamedTuple
from urllib.parse import urlsplit

from geventhttpclient.response import HTTPParseError, HTTPResponse
from locust import User, task

from loadtest.client import FORM
from loadtest.locustfile import APPLICATIONS, SETTINGS, object_key, setting_path, to_base64

_TIMEOUT_SECONDS = 60
_RECEIVE_BYTES = 65536
_KEYS = list(product(range(APPLICATIONS), range(SETTINGS)))
_VALUE = str(time.time())
"""The watchers of locustfile.py expect a time in these keys."""


class _Request(NamedTuple):
    """`name` is the line of Locust's statistics that counts the request."""

    name: str
    method: str
    path: str
    content_type: str = ""
    body: str = ""


def _v3_request(name: str, path: str, **fields: str) -> _Request:
    return _Request(name, "POST", path, "application/json", json.dumps(fields))


@cache
def _encode(request: _Request, authority: str) -> bytes:
    """Returns the request in HTTP/1.1. All its parts are ASCII."""
    lines = [f"{request.method} {request.path} HTTP/1.1", f"Host: {authority}"]
    if request.body:
        lines += [f"Content-Type: {request.content_type}", f"Content-Length: {len(request.body)}"]
    return "\r\n".join([*lines, "", request.body]).encode("ascii")


class _Client(User):
    """Reads one random key and writes another, on one connection without TLS."""

    abstract = True
    gets: tuple[_Request, ...]
    puts: tuple[_Request, ...]

    def on_start(self) -> None:
        self._url = urlsplit(self.host)
        self._socket: socket.socket | None = None

    def on_stop(self) -> None:
        self._disconnect()

    @task
    def get_and_put(self) -> None:
        self._measure(random.choice(self.gets))
        self._measure(random.choice(self.puts))

    def _measure(self, request: _Request) -> None:
        """Sends a request, and reports it to Locust's statistics."""
        began = time.perf_counter()
        length = 0
        failure: Exception | None = None
        try:
            response = self._exchange(request)
        except (OSError, HTTPParseError) as error:
            self._disconnect()
            failure = error
        else:
            length = response.content_length or 0
            if response.status_code not in (200, 201):
                failure = RuntimeError(f"status {response.status_code}")
        self.environment.events.request.fire(
            request_type=request.method,
            name=request.name,
            response_time=(time.perf_counter() - began) * 1000,
            response_length=length,
            exception=failure,
            context={},
        )

    def _exchange(self, request: _Request) -> HTTPResponse:
        """Returns the complete response. Raises OSError or HTTPParseError."""
        if self._socket is None:
            address = (self._url.hostname, self._url.port)
            self._socket = socket.create_connection(address, _TIMEOUT_SECONDS)
        self._socket.sendall(_encode(request, self._url.netloc))
        response = HTTPResponse()
        while not response.message_complete:
            data = self._socket.recv(_RECEIVE_BYTES)
            if not data:
                raise ConnectionError("the server closed the connection")
            response.feed(data)
        if response.should_close():
            self._disconnect()
        return response

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


class V2Client(_Client):
    """Reads and writes the settings."""

    gets = tuple(_Request("v2 get", "GET", setting_path(*key)) for key in _KEYS)
    puts = tuple(
        _Request("v2 put", "PUT", setting_path(*key), FORM["Content-Type"], f"value={_VALUE}")
        for key in _KEYS
    )


class V3Client(_Client):
    """Reads and writes the objects."""

    gets = tuple(_v3_request("v3 get", "/v3/kv/range", key=object_key(*key)) for key in _KEYS)
    puts = tuple(
        _v3_request("v3 put", "/v3/kv/put", key=object_key(*key), value=to_base64(_VALUE))
        for key in _KEYS
    )
