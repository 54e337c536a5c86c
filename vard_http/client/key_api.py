"""The key operations on which locks, keepalives and mirrors are built.

`KeyApi` implements them with the v2 API, and its subclass `V3KeyApi` with the v3 API.
"""

import contextlib
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

from vard_http._util.randomness import secure_rng
from vard_http.client import errors, keys
from vard_http.client.model import Node, Result
from vard_http.client.requests import Call, clean_key
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Operation, exchange
from vard_http.client.transport.scheduling import Scheduler
from vard_http.client.watching import LEADER_CHECK_INTERVAL_SECONDS, BaseWatcher, Resync, Watcher

_INDEX_MISMATCH = re.compile(r"\[\d+ != (?P<current>\d+)\]")
"""This is the cause of error 101 for a `prevIndex` that does not match."""


class Lease:
    """Pairs a key's TTL in seconds with a random ID. In v3 it becomes an etcd lease."""

    def __init__(self, ttl: int) -> None:
        if ttl < 1:
            raise ValueError(f"ttl is in whole seconds, 1 or more: {ttl!r}")
        self.ttl = ttl
        self.id = secure_rng.getrandbits(62)  # It must fit v3's positive int64
        self.key_index = 1
        """In v2, the last index at which the key is known to have changed. A wrong one only costs a
        request."""


@dataclass
class KeyApi:
    """Reads, writes and watches keys as strings.

    Every key that it writes has a single writer, so repeating a write is safe. But a write that got
    no response can still be applied after later ones. Only `replace` prevents that.
    """

    _REFRESHES_PER_REQUEST: ClassVar[int] = 1

    endpoints: Endpoints
    watched_locks: int = field(default=0, init=False)
    """Counts the client's locks that watch their keys."""

    def __post_init__(self) -> None:
        self.scheduler = Scheduler(self.endpoints, self._REFRESHES_PER_REQUEST)

    def prefix(self, name: str, kind: str = "") -> str:
        """Returns the key prefix of directory `name` below `kind`, such as "/_locks"."""
        return clean_key(f"{kind}/{name}").rstrip("/") + "/"

    def entry_prefix(self, name: str, kind: str) -> str:
        """Returns how this client's keys in the queue `name` begin. It starts with `prefix`."""
        return self.prefix(name, kind)

    def read(self, prefix: str, *, deep: bool = False) -> Operation[tuple[list[Node], int]]:
        """Returns the keys in `prefix` and the current index. `deep` includes subdirectories."""
        try:
            result = yield from self._read(keys.get(prefix, recursive=deep))
        except (errors.KeyNotFound, errors.NotDirectory) as missing:
            return [], missing.index
        return [leaf for node in result.node.nodes for leaf in node.leaves()], result.etcd_index

    def get(self, key: str) -> Operation[Node | None]:
        """Returns a key by a linearizable read, or None if it does not exist."""
        try:
            return (yield from self._read(keys.get(key))).node
        except errors.KeyNotFound, errors.NotDirectory:
            return None

    def _read(self, call: Call[Result]) -> Operation[Result]:
        return exchange(replace(call, optional_quorum=False), self.endpoints)

    def is_denied(self, error: errors.ClientError) -> bool:
        """Returns whether the error says that the user lacks a permission."""
        return isinstance(error, errors.Unauthorized)

    def replace(
        self, key: str, value: str, lease: Lease, old: Node | None
    ) -> Operation[int | None]:
        """Works like `write` if the key is still as `get` has returned it, and else returns None.

        Returns the index at which the key was created.
        """
        call = keys.set(key, value, ttl=lease.ttl, prev_exist=False)
        if old is not None:
            call = keys.set(key, value, ttl=lease.ttl, prev_index=old.modified_index or None)
        try:
            return (yield from self._set(call.repeatable(), lease)).created_index
        except errors.NodeExists, errors.CompareFailed, errors.KeyNotFound:
            return None

    def write(self, key: str, value: str, lease: Lease) -> Operation[None]:
        """Sets a key that expires with `lease`."""
        yield from self._set(keys.set(key, value, ttl=lease.ttl).repeatable(), lease)

    def post(self, key: str, text: str, lease: Lease) -> Operation[None]:
        """Creates an entry in a lock's queue. An entry that exists keeps its `created_index`."""
        call = keys.set(key, f"{lease.id:x} {text}", ttl=lease.ttl, prev_exist=False)
        with contextlib.suppress(errors.NodeExists):
            yield from self._set(call, lease)

    def posted(self, value: str) -> str:
        """Returns the text that `post` stored in an entry's value."""
        return value.partition(" ")[2]

    def refresh(
        self, leased: Sequence[tuple[str, Lease]]
    ) -> Operation[Sequence[int | errors.ClientError]]:
        """Resets the TTLs of keys, and returns the index at which each was created.

        An error that concerns one key, such as KeyNotFound, is returned in its place, or raised if
        there is no other key.

        A v2 member fixes the time of expiry when it receives a request. So the refresh is
        conditional: one that is applied after a later one would shorten the key's life.
        """
        ((key, lease),) = leased
        while True:
            call = keys.set(key, None, ttl=lease.ttl, prev_index=lease.key_index, refresh=True)
            try:
                return [(yield from self._set(call.repeatable(), lease)).created_index]
            except errors.CompareFailed as error:
                if not (mismatch := _INDEX_MISMATCH.fullmatch(error.cause)):
                    raise
                lease.key_index = int(mismatch["current"])

    def _set(self, call: Call[Result], lease: Lease) -> Operation[Node]:
        node = (yield from exchange(call, self.endpoints)).node
        lease.key_index = node.modified_index
        return node

    def remove(self, key: str, lease: Lease) -> Operation[None]:
        """Deletes a key that was written with `lease`."""
        yield from exchange(keys.delete(key).repeatable(), self.endpoints)

    def watch(self, key: str, index: int) -> BaseWatcher[Any]:
        """Returns a watcher for changes after `index`; it is recursive if `key` ends in a slash."""
        return Watcher(self.endpoints, key, recursive=key.endswith("/"), after_index=index)

    def has_changed(self, watch: BaseWatcher[Any], seconds: float) -> Operation[bool]:
        """Waits up to `seconds`, and returns whether a watched key may have changed."""
        return (yield from watch.poll(seconds)) is not None

    def change(
        self, watch: BaseWatcher[Any], is_in_doubt: Callable[[], bool] = lambda: False
    ) -> Operation[Node | None]:
        """Returns the next changed key, whose value is None if it was deleted.

        Returns None if many keys may have changed, so that the caller must read them all again and
        take a new watcher. That is also so after a failover, which may have led to a cluster that
        only looks like the first, and when `is_in_doubt` returns True.
        """
        while True:
            item = yield from watch.poll(LEADER_CHECK_INTERVAL_SECONDS)
            if watch.has_resumed or is_in_doubt():
                return None
            if item is not None:
                return self._changed_node(item)

    def _changed_node(self, item: Any) -> Node | None:
        return None if isinstance(item, Resync) or item.node.dir else item.node
