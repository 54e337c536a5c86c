"""Defines the client's result types, and parses v2 responses into them."""

import datetime
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from vard_http.client.errors import ApiError, ClientError, InvalidAnswer, etcd_error

_MAX_QUOTED_BYTES = 200
"""An error message quotes at most this much of an unexpected body."""


@dataclass(frozen=True, slots=True)
class Response:
    """A raw HTTP response. The names in `headers` are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def json(self) -> Any:
        """Returns the body parsed as JSON. Raises InvalidAnswer."""
        return self.read(lambda body: body, refusals=False)

    def read[T](self, read: Callable[[Any], T], *, refusals: bool = True) -> T:
        """Applies `read` to the body's JSON. Raises InvalidAnswer if it has an unexpected shape.

        Unless `refusals` is False, an error status first raises EtcdError or ApiError.
        """
        if refusals:
            raise_for_status(self)
        try:
            return read(json.loads(self.body))
        except AttributeError, KeyError, TypeError, ValueError, RecursionError:
            raise InvalidAnswer(
                f"status {self.status}, {self.body[:_MAX_QUOTED_BYTES]!r}"
            ) from None

    def number(self, name: str) -> int:
        """Returns the header `name` as an integer, or 0 if it is missing or not a number."""
        text = self.headers.get(name.lower(), "")
        return int(text) if text.isascii() and text.isdigit() else 0


@dataclass(frozen=True, slots=True)
class Node:
    """A file or a directory in the v2 tree.

    `value` is None for directories and deleted files. `nodes` are the children that the response
    includes. `ttl` is the number of seconds that remained when the server responded. The root has
    the key "/" and indexes of 0.
    """

    key: str
    value: str | None = None
    dir: bool = False
    nodes: tuple[Node, ...] = ()
    created_index: int = 0
    modified_index: int = 0
    ttl: int | None = None
    expiration: datetime.datetime | None = None

    def leaves(self) -> Iterator[Node]:
        """Yields every file of this node's subtree that the response includes, in its order."""
        if not self.dir:
            yield self
        for node in self.nodes:
            yield from node.leaves()


@dataclass(frozen=True, slots=True)
class Result:
    """Describes what an operation did, or an event of a watch.

    For a write, `etcd_index` is the index of the write itself. For a read, it is the index that the
    returned state reflects, so `watch(key, after_index=result.etcd_index)` misses nothing. For an
    event, it is the index at which the watch was registered; the event's own index is
    `node.modified_index`.
    """

    action: str
    node: Node
    prev_node: Node | None = None
    etcd_index: int = 0
    raft_index: int = 0
    raft_term: int = 0


@dataclass(frozen=True, slots=True)
class Member:
    """Describes a cluster member. `name` and `client_urls` are empty until it has started."""

    id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Health:
    """Says whether a member can commit proposals, with the member's reason if it cannot."""

    healthy: bool
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Version:
    """Holds a member's own version and the version of its cluster."""

    server: str
    cluster: str


@dataclass(frozen=True, slots=True)
class Role:
    """A Role has key patterns for reading and writing. A pattern that ends in `*` is a prefix."""

    name: str
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class User:
    """A User has a name and the names of its roles."""

    name: str
    roles: tuple[str, ...] = ()


def read_result(response: Response) -> Result:
    """Parses a response from /v2/keys. Raises EtcdError, or ApiError for an error without JSON."""
    return response.read(
        lambda body: Result(
            action=body["action"],
            node=_node(body.get("node") or {}),
            prev_node=None if body.get("prevNode") is None else _node(body["prevNode"]),
            etcd_index=response.number("x-etcd-index"),
            raft_index=response.number("x-raft-index"),
            raft_term=response.number("x-raft-term"),
        )
    )


def raise_for_status(response: Response) -> None:
    """Raises EtcdError or ApiError if the status is 300 or more."""
    if response.status >= 300:
        raise error_from_response(response)


def error_from_response(response: Response) -> ClientError:
    """Returns the exception for a response with a status of 300 or more."""
    try:
        body = json.loads(response.body)
        if "errorCode" in body:
            message = str(body.get("message", ""))
            cause = str(body.get("cause", ""))
            code = int(body["errorCode"])
            index = int(body.get("index", 0))
            return etcd_error(code, message, cause, index)
        if isinstance(body.get("error"), dict):  # a v3 stream wraps its error
            body = body["error"]
        return ApiError(response.status, str(body["message"]))
    except AttributeError, ValueError, KeyError, TypeError:
        text = response.body[:_MAX_QUOTED_BYTES].decode(errors="replace").strip()
        return ApiError(response.status, text or "no reason given")


def _node(raw: dict[str, Any]) -> Node:
    expiration = raw.get("expiration")
    return Node(
        key=raw.get("key", "/"),
        value=raw.get("value"),
        dir=bool(raw.get("dir")),
        nodes=tuple(map(_node, raw.get("nodes") or ())),
        created_index=raw.get("createdIndex", 0),
        modified_index=raw.get("modifiedIndex", 0),
        ttl=raw.get("ttl"),
        expiration=None if expiration is None else _parse_time(expiration),
    )


def _parse_time(text: str) -> datetime.datetime | None:
    """Parses RFC 3339, keeping 6 of Go's 9 digits. Returns None for a year that Python lacks."""
    try:
        return datetime.datetime.fromisoformat(text)
    except ValueError:
        return None
