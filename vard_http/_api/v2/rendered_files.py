"""Caches the bodies of GETs, because clients poll the same few keys."""

from typing import Final

from vard_http._statemachine.v2 import Event, Node

MAX_FILES: Final = 2048
MAX_BODY_BYTES: Final = 1024


class RenderedFiles:
    """Caches the JSON responses to GETs of files.

    It needs no invalidation: a node is immutable, so the same object has the same JSON.
    """

    def __init__(self) -> None:
        self._bodies: dict[bytes, tuple[Node, bytes]] = {}

    def body_of(self, read: Event) -> bytes:
        """Returns `read.to_json()`. `read` must be the result of a GET of a file."""
        node = read.node
        earlier = self._bodies.get(read.path)
        if earlier is not None and earlier[0] is node:
            return earlier[1]
        body = read.to_json()
        # The field `ttl` changes with time.
        if node is not None and not node.expires and len(body) <= MAX_BODY_BYTES:
            if len(self._bodies) >= MAX_FILES:
                self._bodies.clear()
            self._bodies[read.path] = (node, body)
        return body
