"""etcd's v2 store: the tree and its operations, who is told of them, and snapshots."""

from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from typing import Final

import msgspec

from vard_http.v2.store.event import Event
from vard_http.v2.store.event_history import EventHistory
from vard_http.v2.store.keyspace import Keyspace
from vard_http.v2.store.snapshot import DecodedStoreSnapshot, StoreSnapshot, decode_store_snapshot
from vard_http.v2.store.sweeper import DirectorySweeper
from vard_http.v2.store.tree import Directory, Node, Tree, find
from vard_http.v2.store.watch import Deliver, GapCallback, Watcher, WatcherHub

_AUTH: Final = b"2"
_AUTH_SWITCH: Final = b"/2/enabled"

NODES_PER_SWEEP: Final = 4000
"""Nodes; some milliseconds' work."""


class Store(Keyspace):
    """The replicated key space of one member, with its latest events and its watchers."""

    def __init__(self) -> None:
        super().__init__()
        self.history = EventHistory()
        self.watch_requests = 0
        self._hub = WatcherHub()

    @property
    def root(self) -> Directory:
        """The root of the tree, to be read only, and only until the next write."""
        return self._tree.root

    @property
    def has_ttl(self) -> bool:
        return len(self._ttl) > 0

    @property
    def size(self) -> int:
        """Bytes that are stored: names, values, and NODE_BYTES for each node."""
        return self._tree.size

    @property
    def snapshot_size(self) -> int:
        """About how many bytes a dump takes."""
        return self.size + self.history.size

    @property
    def watchers(self) -> int:
        return self._hub.count

    def stats_json(self) -> bytes:
        """The body of /v2/stats/store."""
        self.stats.watchers = self._hub.count
        return self.stats.to_json()

    def pin_reads(self) -> None:
        """Have later writes leave what was read until now as it is."""
        self._tree.freeze()

    def peek(self, path: bytes) -> Node | Directory | None:
        """The node at `path`, or None; counts as nothing. For reading within this turn only."""
        return find(self._tree.root, path)

    def lookup(self, path: bytes) -> Node | Directory | None:
        """What `peek` does, counted as a get."""
        node = self.peek(path)
        self.stats.gets_fail += node is None
        self.stats.gets_success += node is not None
        return node

    def auth_enabled(self) -> bool:
        """Whether auth is on; every keys request asks, which counts as a get (contract 12.1)."""
        if _AUTH not in self._tree.root.children:
            self.stats.gets_fail += 1
            return False
        switch = self.lookup(_AUTH_SWITCH)
        return isinstance(switch, Node) and switch.value == b"true"

    def cutoff(self, now: int, limit: int) -> int:
        """`now`, or an earlier time so that `delete_expired` removes about `limit` nodes."""
        return self._ttl.cutoff(now, limit)

    def sweep(self) -> bool:
        """Do a little of what removed directories have left to do; whether there is more."""
        return self._sweeper.sweep(NODES_PER_SWEEP)

    def watch(
        self,
        path: bytes,
        *,
        recursive: bool = False,
        stream: bool = False,
        since: int = 0,
        deliver: Deliver,
        on_gap: GapCallback = lambda: None,
    ) -> Watcher:
        """Tell `deliver` of the first event from index `since` on, with `stream` of all of them.

        0 means from now on. An event found in the history is delivered before this returns and
        is the only one, even with `stream`. Later ones are delivered from within the write that
        causes them. `on_gap` is called if a dump takes the place of all content and does not say
        what happened until then. Raises 401 if `since` is older than the history.
        """
        self.watch_requests += 1
        index = self.index
        since = since or index + 1
        found = self.history.scan(path, recursive, since, index)
        watcher = Watcher(path, recursive, stream, since, deliver, on_gap)
        if found is None:
            self._hub.add(watcher)
        else:
            self._hub.deliver_from_history(watcher, found)
        return watcher

    def on_deliver_error(self, failed: Callable[[Exception], None]) -> None:
        """Hand what a watcher's `deliver` raises to `failed`; the watcher is dropped anyway."""
        self._hub.on_error = failed

    def freeze(self) -> StoreSnapshot:
        """The whole content at this moment, which later writes leave as it is."""
        return StoreSnapshot(
            index=self.index,
            stats=msgspec.structs.replace(self.stats),
            history=list(self.history.since(0)),
            root=self._tree.freeze(),
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace all content by that of a dump. Raises DumpError, and then nothing has changed."""
        self.adopt(decode_store_snapshot(chunks))

    def adopt(self, content: DecodedStoreSnapshot) -> None:
        """Replace all content by `content`, which from now on is the store's own.

        Watchers stay registered, and are told what happened since this store's index if the new
        history reaches back so far. If not, they end: there would be a hole that nobody sees. (etcd
        tells them nothing.)
        """
        seen, self.index = self.index, content.index
        self._tree, self._ttl = Tree(content.root), content.ttl
        self._sweeper = DirectorySweeper(self._tree, self._ttl)
        self.stats = content.stats
        self.recursive_gets = 0
        self.blocked_creates = 0
        self.history = EventHistory(content.history)
        if self._hub.count:
            if self.history.start_index > seen + 1:
                self._hub.drop_watchers_with_gap(before=self.history.start_index)
            for event in self.history.since(seen + 1):
                if not event.refresh:
                    self._hub.notify_missed(event)

    def _publish(self, event: Event, removed: Directory | None = None) -> Event:
        self.history.add(event)
        if self.recorder is not None:
            self.recorder(event, removed, self.author)
        if self._hub.count and not event.refresh:
            if event.node is None:
                self._hub.notify_removed(event, removed)
            self._hub.notify(event)
        return event


NODES_PER_DIGEST_SLICE: Final = 500
"""Nodes; about a millisecond of work."""


def digest_in_slices(image: StoreSnapshot) -> Iterator[str]:
    """SHA-256 in hex of an image, last of all; empty texts where others may have their turn.

    Equal on members with equal content, whether they applied every command or were restored: it is
    of the etcd index, the sorted tree with its TTLs, and what vard's clients were answered. The
    counters of 12.1 are each member's own.
    """
    encode = msgspec.msgpack.Encoder().encode
    fingerprint = sha256(encode(image.index))
    for number, (depth, name, node) in enumerate(_sorted_walk(image.root), 1):
        fields = (depth, name, node.value, node.modified, node.created, node.expires)
        fingerprint.update(encode(fields))
        if number % NODES_PER_DIGEST_SLICE == 0:
            yield ""
    for entry in image.clients:
        fingerprint.update(encode(entry))
    yield fingerprint.hexdigest()


def _sorted_walk(root: Directory) -> Iterator[tuple[int, bytes, Node]]:
    pending: list[tuple[int, bytes, Node | Directory]] = [(0, b"", root)]
    while pending:
        depth, name, here = pending.pop()
        if not isinstance(here, Directory):
            yield depth, name, here
            continue
        yield depth, name, here.node
        backwards = sorted(here.children, reverse=True)
        pending.extend((depth + 1, child, here.children[child]) for child in backwards)
