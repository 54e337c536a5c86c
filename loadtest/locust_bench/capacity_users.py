"""This Locust file has users that never pause, so their requests a second show capacity.

Each reads and writes in turn. Without their pauses, the users of locustfile.py would not do: a
server that reads faster would get a larger share of reads, and so different work than the others.
That file still provides the options, such as `--api`.

The users write requests to a socket. Even a FastHttpUser costs as much processor time for
a request as a whole cluster, so it would measure the capacity of Locust.
"""

import json
import random
import socket
import time
from typing import ClassVar, NamedTuple
from urllib.parse import urlencode, urlsplit

from geventhttpclient.response import HTTPParseError, HTTPResponse
from locust import User, task

from loadtest.client import FORM
from loadtest.locustfile import to_base64

_TIMEOUT_SECONDS = 60
_RECEIVE_BYTES = 65536
_KEYS = 100_000
_VALUE = json.dumps({"host": "10.0.0.1", "port": 8080, "tags": ["blue", "eu-west"], "weight": 100})
_V2_FORM = urlencode({"value": _VALUE, "ttl": 3600})
_V3_VALUE = to_base64(_VALUE)


class _Request(NamedTuple):
    """`name` is the line of Locust's statistics that counts the request."""

    name: str
    method: str
    path: str
    content_type: str = ""
    body: str = ""


def _encode(request: _Request, authority: str) -> bytes:
    """Returns the request in HTTP/1.1. All its parts are ASCII."""
    lines = [f"{request.method} {request.path} HTTP/1.1", f"Host: {authority}"]
    if request.body:
        lines += [f"Content-Type: {request.content_type}", f"Content-Length: {len(request.body)}"]
    return "\r\n".join([*lines, "", request.body]).encode("ascii")


class _Client(User):
    """Writes a random key and reads one that exists, on one connection without TLS."""

    abstract = True
    written: ClassVar[list[int]]
    """The numbers of the keys that the users of one API have written."""

    def get(self, number: int) -> _Request:
        raise NotImplementedError

    def put(self, number: int) -> _Request:
        raise NotImplementedError

    def on_start(self) -> None:
        self._url = urlsplit(self.host)
        self._socket: socket.socket | None = None

    def on_stop(self) -> None:
        self._disconnect()

    @task
    def put_and_get(self) -> None:
        number = random.randrange(_KEYS)
        if self._measure(self.put(number)):
            self.written.append(number)
        self._measure(self.get(random.choice(self.written or [number])))

    def _measure(self, request: _Request) -> bool:
        """Sends a request, reports it to Locust's statistics, and returns whether it succeeded."""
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
        return failure is None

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
    """Writes JSON values with a TTL."""

    written: ClassVar[list[int]] = []

    def get(self, number: int) -> _Request:
        return _Request("v2 get", "GET", f"/v2/keys/capacity/k{number}")

    def put(self, number: int) -> _Request:
        path = f"/v2/keys/capacity/k{number}"
        return _Request("v2 put", "PUT", path, FORM["Content-Type"], _V2_FORM)


class V3Client(_Client):
    """Writes JSON values."""

    written: ClassVar[list[int]] = []

    def get(self, number: int) -> _Request:
        body = f'{{"key": "{_v3_key(number)}"}}'
        return _Request("v3 get", "POST", "/v3/kv/range", "application/json", body)

    def put(self, number: int) -> _Request:
        body = f'{{"key": "{_v3_key(number)}", "value": "{_V3_VALUE}"}}'
        return _Request("v3 put", "POST", "/v3/kv/put", "application/json", body)


def _v3_key(number: int) -> str:
    return to_base64(f"/capacity/k{number}")
