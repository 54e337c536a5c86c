"""Defines Store, which adds the event history, watchers and snapshots to Keyspace."""

from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from typing import Final

import msgspec

from vard_http._statemachine.v2.event import Event
from vard_http._statemachine.v2.event_history import EventHistory
from vard_http._statemachine.v2.keyspace import Keyspace
from vard_http._statemachine.v2.snapshot import (
    DecodedStoreSnapshot,
    StoreSnapshot,
    decode_store_snapshot,
)
from vard_http._statemachine.v2.sweeper import DirectorySweeper
from vard_http._statemachine.v2.tree import Directory, Node, Tree, find
from vard_http._statemachine.v2.watch import Deliver, GapCallback, Watcher, WatcherHub

_AUTH_DIRECTORY_NAME: Final = b"2"
_AUTH_ENABLED_PATH: Final = b"/2/enabled"

NODES_PER_SWEEP: Final = 4000
"""Releasing this many nodes takes a few milliseconds."""


class Store(Keyspace):
    """One member's copy of the v2 keys, with its event history and its watchers."""

    def __init__(self) -> None:
        super().__init__()
        self.history = EventHistory()
        self.watch_requests = 0
        self._hub = WatcherHub()
        self.backlog = self._hub.backlog
        self.account_observers: list[Callable[[], None]] = []
        """These are called after each change of users or roles, or of whether auth is enabled."""

    @property
    def root(self) -> Directory:
        """Returns the root of the tree.

        It must not be modified, and is valid until the next write.
        """
        return self._tree.root

    @property
    def has_ttl(self) -> bool:
        """Returns whether any node has an expiry time."""
        return len(self._ttl) > 0

    @property
    def ttl_count(self) -> int:
        """Returns how many nodes have an expiry time."""
        return len(self._ttl)

    @property
    def size(self) -> int:
        """Returns the stored bytes: all names and values, plus NODE_BYTES for each node."""
        return self._tree.size

    @property
    def snapshot_size(self) -> int:
        """Estimates the size of an encoded snapshot in bytes."""
        return self.size + self.history.size

    @property
    def watchers(self) -> int:
        return self._hub.count

    def list_watchers(self) -> list[Watcher]:
        return self._hub.list_watchers()

    def stats_json(self) -> bytes:
        """Returns the body of /v2/stats/store."""
        self.stats.watchers = self._hub.count
        return self.stats.to_json()

    def peek(self, path: bytes) -> Node | Directory | None:
        """Returns the node at `path`, or None, without counting a get.

        The result must not be modified, and is valid until the next write.
        """
        return find(self._tree.root, path)

    def directory_expiry(self, path: bytes) -> int:
        """Returns when the first of the directories above `path` expires, or 0 for never."""
        return self._tree.expiry_above(path) if self._ttl.expires else 0

    def lookup(self, path: bytes) -> Node | Directory | None:
        """Does the same as `peek`, but counts as a get in the statistics."""
        node = self.peek(path)
        self.stats.gets_fail += node is None
        self.stats.gets_success += node is not None
        return node

    def auth_enabled(self) -> bool:
        """Returns whether v2 auth is enabled.

        Every keys request calls this, and each call counts as a get, as in etcd (v2 contract 12.1).
        """
        if _AUTH_DIRECTORY_NAME not in self._tree.root.children:
            self.stats.gets_fail += 1
            return False
        flag = self.lookup(_AUTH_ENABLED_PATH)
        return isinstance(flag, Node) and flag.value == b"true"

    def peek_auth_enabled(self) -> bool:
        """Does the same as `auth_enabled` without counting a get."""
        if _AUTH_DIRECTORY_NAME not in self._tree.root.children:
            return False
        flag = self.peek(_AUTH_ENABLED_PATH)
        return isinstance(flag, Node) and flag.value == b"true"

    def cutoff(self, now: int, limit: int) -> int:
        """Returns `now`, or the earlier time by which about `limit` nodes expire."""
        return self._ttl.cutoff(now, limit)

    def sweep(self) -> bool:
        """Releases some nodes of deleted directories, and returns whether any remain."""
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
        """Calls `deliver` with the first matching event from index `since` on (0: from now on).

        With `stream` all matching events are delivered. An event from the history is delivered
        before this method returns, and is the only one even with `stream`. Later events are
        delivered as `backlog` decides. `on_gap` is called if the watcher has to miss events: if a
        snapshot's history does not reach back far enough, or if the backlog drops them. Raises 401
        if `since` is older than the history.
        """
        self.watch_requests += 1
        index = self.index
        since = since or index + 1
        past_event = self.history.scan(path, recursive, since, index)
        watcher = Watcher(path, recursive, stream, since, deliver, on_gap)
        if past_event is None:
            self._hub.add(watcher)
        else:
            self._hub.deliver_from_history(watcher, past_event)
        return watcher

    def on_deliver_error(self, handler: Callable[[Exception], None]) -> None:
        """Sets the handler for exceptions from watcher callbacks. Such a watcher is dropped."""
        self._hub.on_error = handler

    def freeze(self) -> StoreSnapshot:
        """Returns a snapshot of the current content. Later writes do not affect it."""
        return StoreSnapshot(
            index=self.index,
            stats=msgspec.structs.replace(self.stats),
            history=list(self.history.since(0)),
            root=self._tree.freeze(),
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the content with an encoded snapshot.

        Raises StoreSnapshotError, in which case nothing has changed.
        """
        self.adopt(decode_store_snapshot(chunks))

    def adopt(self, content: DecodedStoreSnapshot) -> None:
        """Replaces the content with a decoded snapshot, and takes ownership of it.

        Watchers stay registered and receive the events that they missed, if the new history reaches
        back far enough. Otherwise they are dropped, because they would skip events without
        noticing. (etcd does not notify them at all.)
        """
        old_index = self.index
        self.index = content.index
        for view in list(self._tree.views):
            view.detach()
        self._tree = Tree(content.root, content.tree_bytes)
        self._ttl = content.ttl
        self._sweeper = DirectorySweeper(self._tree, self._ttl)
        self.stats = content.stats
        self.recursive_gets = 0
        self.blocked_creates = 0
        self.history = EventHistory(content.history, content.index)
        self._report_accounts()
        if self._hub.count:
            if self.history.start_index > old_index + 1:
                self._hub.drop_watchers_with_gap(before=self.history.start_index)
            for event in self.history.since(old_index + 1):
                if not event.refresh:
                    self._hub.notify_missed(event)

    def skip_to(self, index: int) -> None:
        """Raises the index, and forgets all events, so that an earlier waitIndex gets error 401."""
        self.index = index
        self.history = EventHistory((), index)

    def _publish(self, event: Event, removed: Directory | None = None) -> Event:
        self.history.add(event)
        if self._recorder is not None:
            self._recorder(event, removed, self.author)
        if event.path[1:2] == _AUTH_DIRECTORY_NAME:
            self._report_accounts()
        if self._hub.count and not event.refresh:
            if event.node is None and removed is not None:
                self._hub.notify_below(event, removed)
            self._hub.notify(event)
        return event

    def _report_accounts(self) -> None:
        for observer in self.account_observers:
            observer()


NODES_PER_DIGEST_SLICE: Final = 500
"""Hashing this many nodes takes about a millisecond."""


def digest_in_slices(snapshot: StoreSnapshot) -> Iterator[str]:
    """Yields an empty string after each slice of work, and finally the snapshot's SHA-256 in hex.

    The digest covers the etcd index, the sorted tree with its TTLs, and the cached outputs of
    vard's clients. It is equal on members with equal content, whether they applied every command or
    restored a snapshot. It omits the statistics (v2 contract 12.1), which differ between members.
    """
    encode = msgspec.msgpack.Encoder().encode
    fingerprint = sha256(encode(snapshot.index))
    for number, (depth, name, node) in enumerate(_sorted_walk(snapshot.root), 1):
        fields = (depth, name, node.value, node.modified, node.created, node.expires)
        fingerprint.update(encode(fields))
        if number % NODES_PER_DIGEST_SLICE == 0:
            yield ""
    for entry in snapshot.clients:
        fingerprint.update(encode(entry))
    yield fingerprint.hexdigest()


def _sorted_walk(root: Directory) -> Iterator[tuple[int, bytes, Node]]:
    """Yields (depth, name, node) for every node, depth first and sorted by name."""
    pending: list[tuple[int, bytes, Node | Directory]] = [(0, b"", root)]
    while pending:
        depth, name, entry = pending.pop()
        if not isinstance(entry, Directory):
            yield depth, name, entry
            continue
        yield depth, name, entry.node
        backwards = sorted(entry.children, reverse=True)
        pending.extend((depth + 1, child, entry.children[child]) for child in backwards)
