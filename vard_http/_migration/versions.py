"""Reads the nodes of a v2 server together with what shows whether they have been written since."""

import datetime
import math
import posixpath
from typing import NamedTuple, Self

import msgspec

from vard_http._util import clocks
from vard_http.client import Client, Node, errors
from vard_http.client._tree import is_within, text_of


class Version(msgspec.Struct, frozen=True):
    """Holds a key, or a directory whose `value` is None, as one response showed it.

    The node expires between `earliest` and `deadline`, by clocks.monotonic(). The server's own
    `expiration` only identifies a TTL, because the server's clock may differ from this one.
    """

    value: bytes | None
    modified: int = 0
    created: int = 0
    expiration: datetime.datetime | None = None
    earliest: float = math.inf
    deadline: float = math.inf

    @classmethod
    def of(cls, node: Node, asked: float, answered: float) -> Self:
        """Converts a node from a response. Servers round its TTL up to whole seconds."""
        value = None if node.dir else (node.value or "").encode()
        ttl = math.inf if node.expiration is None else node.ttl or 0
        indexes = node.modified_index, node.created_index
        return cls(value, *indexes, node.expiration, asked + ttl - 1, answered + ttl)

    @property
    def is_directory(self) -> bool:
        return self.value is None

    @property
    def has_ttl(self) -> bool:
        return self.expiration is not None


Versions = dict[bytes, Version]
"""Versions map paths such as b"/app/port" to nodes. The root always exists and is omitted."""


def is_unchanged(before: Version | None, after: Version | None) -> bool:
    """Returns whether nobody has written a node between two reads from one server.

    A directory keeps its index when its TTL is renewed, so only its expiration shows that.
    """
    if before is None or after is None:
        return before is after
    if before.is_directory:
        return after.is_directory and before.expiration == after.expiration
    return before.modified == after.modified and before.value == after.value


def is_alike(one: Version | None, other: Version | None) -> bool:
    """Returns whether two nodes differ at most in the length of their TTLs."""
    if one is None or other is None:
        return one is other
    return one.value == other.value and one.has_ttl == other.has_ttl


class Subtree(NamedTuple):
    """Holds the nodes at and below `top`, and the server's etcd index."""

    top: bytes
    nodes: Versions
    etcd_index: int


def read_subtree(client: Client, path: bytes, *, recursive: bool = True) -> Subtree:
    """Reads the subtree at `path` linearizably. Raises ClientError.

    If an ancestor is missing or is a key, the result is that of the ancestor, since what has
    happened to it also decides about the nodes below.
    """
    asked = clocks.monotonic()
    try:
        result = client.get(text_of(path), recursive=recursive, quorum=True)
    except errors.KeyNotFound as error:
        missing = error.cause.encode()
        is_ancestor = missing not in (b"", b"/") and is_within(path, missing)
        return Subtree(missing if is_ancestor else path, {}, error.index)
    except errors.NotDirectory:
        return read_subtree(client, posixpath.dirname(path))
    answered = clocks.monotonic()
    nodes: Versions = {}
    stack = [result.node]
    while stack:
        node = stack.pop()
        if node.key != "/":
            nodes[node.key.encode()] = Version.of(node, asked, answered)
        stack.extend(node.nodes)
    return Subtree(path, nodes, result.etcd_index)
