"""Tracks the nodes seen in responses, so that later random requests can target them."""

import json
from dataclasses import dataclass, field

from tests.e2e.conformance.steps import SingleRequest
from tests.harness.clients.http1 import Response


@dataclass(frozen=True)
class ObservedNode:
    """Describes a node as it was last seen. `value` is None for a directory."""

    value: bytes | None
    modified_index: int


@dataclass
class ObservedState:
    """Holds the known nodes, by key as written in a target, and the highest etcd index seen."""

    nodes: dict[bytes, ObservedNode] = field(default_factory=dict)
    index: int = 0

    def observe(self, request: SingleRequest, response: Response) -> None:
        """Updates the state from the response to a request."""
        self.index = max(self.index, int(response.head.get("X-Etcd-Index") or 0))
        if request.key is None or request.method == "HEAD":
            return
        if response.status == 404:
            self._forget(request.key)
        elif response.status in (200, 201):
            self._learn(request, response.body)

    def _learn(self, request: SingleRequest, body: bytes) -> None:
        assert request.key is not None
        try:
            event = json.loads(body)
        except ValueError:
            return
        node = event.get("node") if isinstance(event, dict) else None
        if not node or "key" not in node:
            return
        key = request.key
        if event["action"] in ("delete", "compareAndDelete", "expire"):
            self._forget(key)
            return
        if request.method == "POST":
            key += b"/" + node["key"].rpartition("/")[2].encode()
        value = None if node.get("dir") else str(node.get("value", "")).encode()
        self.nodes[key] = ObservedNode(value, int(node["modifiedIndex"]))

    def _forget(self, key: bytes) -> None:
        below = key + b"/"
        for name in [known for known in self.nodes if known == key or known.startswith(below)]:
            del self.nodes[name]
