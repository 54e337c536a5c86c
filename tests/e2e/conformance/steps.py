"""Defines the kinds of steps in a v2 differential run. Each is sent to both servers."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from tests.harness.clients.wire import request_bytes


@dataclass(frozen=True)
class SingleRequest:
    """Sends one request on the shared connection.

    `key` is the key as written in the target. It is empty for the root, and None for other
    endpoints.
    """

    category: str
    data: bytes
    method: str
    key: bytes | None = None


@dataclass(frozen=True)
class OwnConnection:
    """Sends bytes on a new connection, and reads one response for each of `methods`.

    A plain GET on the same connection then shows whether the server keeps it open.
    """

    category: str
    data: bytes
    methods: tuple[str, ...]


@dataclass(frozen=True)
class ExpectContinue:
    """Sends a request's head, and sends its body only after a 100 Continue."""

    category: str
    head: bytes
    body: bytes
    method: str


@dataclass(frozen=True)
class MalformedRequest:
    """Sends an invalid request. Everything that comes back is compared byte for byte."""

    category: str
    data: bytes


@dataclass(frozen=True)
class OpenWatch:
    """Starts a watch on a new connection. Its events are compared at the end of the seed."""

    category: str
    data: bytes


@dataclass(frozen=True)
class Expire:
    """Sends requests that make nodes expire soon, after creating a `sentinel` that expires last.

    The run continues once the sentinel has expired on both servers, because by then all other nodes
    have expired too.
    """

    category: str
    sentinel: SingleRequest
    sentinel_target: bytes
    requests: tuple[SingleRequest, ...] = field(default=())


@dataclass(frozen=True)
class AdminRequest:
    """Sends a request to an endpoint other than /v2/keys, on the shared connection.

    It may contain placeholders (administration.py) for values that differ between the servers.
    """

    category: str
    method: str
    target: str
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None


Step = (
    SingleRequest
    | OwnConnection
    | ExpectContinue
    | MalformedRequest
    | OpenWatch
    | Expire
    | AdminRequest
)


def bytes_sent(step: Step) -> bytes:
    """Returns all bytes that a step sends, for reports."""
    match step:
        case ExpectContinue(head=head, body=body):
            return head + body
        case Expire(sentinel=sentinel, requests=requests):
            return b"".join(request.data for request in (sentinel, *requests))
        case AdminRequest():
            return request_bytes(step.method, step.target, step.headers, step.body)
        case _:
            return step.data
