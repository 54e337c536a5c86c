"""What locks, kept keys and mirrors need of an API, as v2 does it; v3 has a `V3KeyApi`."""

import contextlib
import uuid
from dataclasses import dataclass
from typing import Any

from vard_http.client import errors, keys
from vard_http.client.endpoints import Endpoints
from vard_http.client.exchange import Operation, exchange
from vard_http.client.model import Node
from vard_http.client.requests import clean_key
from vard_http.client.watching import BaseWatcher, Resync, Watcher


class Lease:
    """How long a key lives unless it is refreshed, and a number that nobody else has."""

    def __init__(self, ttl: int) -> None:
        if ttl < 1:
            raise ValueError(f"ttl is in whole seconds, 1 or more: {ttl!r}")
        self.ttl = ttl
        self.id = uuid.uuid4().int >> 66


@dataclass
class KeyApi:
    """Keys as texts. Each key that is written here has one writer, who may send a write twice."""

    endpoints: Endpoints

    def prefix(self, name: str, kind: str = "") -> str:
        """How the keys begin of a directory, or of one of the `kind` "_locks" or "_elections"."""
        return clean_key(f"{kind}/{name}").rstrip("/") + "/"

    def read(self, prefix: str, *, deep: bool = False) -> Operation[tuple[list[Node], int]]:
        """The keys that there are now, and the index of that; `deep`: of directories in it, too."""
        try:
            call = keys.get(prefix, recursive=deep, quorum=True)
            result = yield from exchange(call, self.endpoints)
        except errors.KeyNotFound as missing:
            return [], missing.index
        return [leaf for node in result.node.nodes for leaf in node.leaves()], result.etcd_index

    def write(self, key: str, value: str, lease: Lease) -> Operation[None]:
        yield from exchange(keys.set(key, value, ttl=lease.ttl).repeatable(), self.endpoints)

    def post(self, key: str, text: str, lease: Lease) -> Operation[None]:
        """Write a place in a queue; one that is there keeps its `created_index`."""
        call = keys.set(key, f"{lease.id:x} {text}", ttl=lease.ttl, prev_exist=False)
        with contextlib.suppress(errors.NodeExists):
            yield from exchange(call, self.endpoints)

    def posted(self, value: str) -> str:
        """The text in the value of a place."""
        return value.partition(" ")[2]

    def refresh(self, key: str, lease: Lease, timeout: float) -> Operation[None]:
        """Give a key its TTL anew. Raises KeyNotFound if it is gone."""
        yield from exchange(keys.refresh(key, ttl=lease.ttl).repeatable(), self.endpoints, timeout)

    def remove(self, key: str, lease: Lease) -> Operation[None]:
        yield from exchange(keys.delete(key).repeatable(), self.endpoints)

    def watch(self, key: str, index: int) -> BaseWatcher[Any]:
        """What happens after `index` to a key, or below it if it ends with a slash."""
        return Watcher(self.endpoints, key, recursive=key.endswith("/"), after_index=index)

    def change(self, watch: BaseWatcher[Any]) -> Operation[Node | None]:
        """The next key that changes, without a value if it went; None if many may have."""
        item = yield from watch.next()
        return None if isinstance(item, Resync) or item.node.dir else item.node
