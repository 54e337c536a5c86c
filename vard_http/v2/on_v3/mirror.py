"""What a v3 store has below a prefix, as v2's tree: its index is the revision.

The tree is a function of the keys alone, whatever led to them, so that all gateways show the same.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from vard_http.client.v3.messages import KeyValue
from vard_http.v2.on_v3 import layout
from vard_http.v2.on_v3.planning import PlannedWrite, PlanningStore
from vard_http.v2.store import Directory, Event, Node, Store
from vard_http.v2.store.event import DELETE, EXPIRE, SET, UPDATE
from vard_http.v2.store.snapshot import DecodedStoreSnapshot
from vard_http.v2.store.tree import Tree, expiry, join, locate, new_root, node_size, split
from vard_http.v2.store.ttl import TTLIndex

_NO_RECORD: Final = layout.ActionRecord("", b"", False)


class ReloadRequired(Exception):
    """What a file hides has changed: the keys have to be read again."""


class KeyChange(NamedTuple):
    """A key, without the prefix, that was put or `deleted`."""

    kv: KeyValue
    deleted: bool


class MirrorContent(NamedTuple):
    """All keys at one revision, as a tree; `covering` are the files with keys below them."""

    store: DecodedStoreSnapshot
    marked: dict[bytes, int]
    covering: set[bytes]
    newest_name: int


class TreeMirror(PlanningStore):
    """The tree, which follows the changes of the keys. It has the methods of `PlanningStore`."""

    def __init__(self, prefix: bytes) -> None:
        super().__init__(prefix)
        self._covering: set[bytes] = set()

    def load(self, content: MirrorContent) -> None:
        """Show `content` from now on. Who waits for what may have happened before it is told so."""
        store = content.store
        store.stats = self.stats
        self.adopt(store)
        self.directory_keys, self._covering = content.marked, content.covering
        self.newest_name = content.newest_name
        # Nothing was before revision 2.
        self.history.start_index = store.index + 1 if store.index > 1 else 1
        self._hub.drop_watchers_with_gap(before=self.history.start_index)

    def apply_revision(self, revision: int, changes: Sequence[KeyChange], now: int) -> Event | None:
        """Take over all changes of one revision; the last event that they were to v2.

        A change without a record is what a v3 client would do: a put is a `set`, and a removal a
        `delete`, or the end of a TTL. Raises FileInTheWay, and then may have done only a part.
        """
        told: Event | None = None
        record = _NO_RECORD
        for kv, deleted in changes:
            if kv.key == layout.LAST_ACTION_KEY and not deleted:
                record = layout.decode_record(kv.value) or _NO_RECORD
            elif kv.key == layout.IN_ORDER_NAME_KEY and not deleted:
                self.newest_name = _number(kv.value)
        emptied: set[bytes] = set()
        is_removal = record.action in layout.REMOVAL_ACTIONS and _is_removed(record.path, changes)
        if is_removal and self.peek(record.path) is not None:
            self.index = revision - 1
            told = Store._remove(self, record.action, record.path, now)
            changes = [*self._beside(record.path, changes)]
            emptied.add(record.path.rpartition(b"/")[0])
        for kv, deleted in changes:
            if not layout.is_v2_key(kv.key):
                continue
            self.index = revision - 1
            path = layout.KEYS_ROOT + kv.key.rstrip(b"/")
            named = record.path == path
            action = record if named else layout.ActionRecord(SET, path, False)
            if kv.key.endswith(b"/"):
                told = self._follow_directory(action, kv, now, deleted, named) or told
            elif not deleted:
                told = self._follow_file(action, kv, now) or told
            elif path in self._covering:
                raise ReloadRequired
            elif isinstance(found := self.peek(path), Node) and not named:
                told = Store._remove(self, EXPIRE if found.expires else DELETE, path, now)
            if deleted:
                emptied.add(layout.KEYS_ROOT + kv.key.rpartition(b"/")[0])
        for path in emptied:
            self._drop_empty(split(path), revision)
        self.index = revision
        self.stats.expire_count += told is not None and told.action == EXPIRE
        return told

    def plan_expiries(self, now: int) -> Iterator[PlannedWrite]:
        """The removals of what should have expired. What is still there then will be due again."""
        while (path := self._ttl.pop_due(now)) is not None:
            expires = expiry(self._tree.root, path)
            if not expires:
                continue
            try:
                yield self._remove(EXPIRE, path, now)
            finally:
                if is_left := expires == expiry(self._tree.root, path):
                    self._ttl.set(path, expires)
            if is_left:
                return

    def _beside(self, removed: bytes, changes: Iterable[KeyChange]) -> Iterator[KeyChange]:
        """Without the keys that have gone with the directory `removed`. Raises FileInTheWay."""
        below = removed.removeprefix(layout.KEYS_ROOT) + b"/"
        for change in changes:
            key = change.kv.key
            if not change.deleted or not key.startswith(below):
                yield change
            elif key.endswith(b"/"):
                self.directory_keys.pop(layout.KEYS_ROOT + key[:-1], None)
            elif self._covering and layout.KEYS_ROOT + key in self._covering:
                raise ReloadRequired

    def _follow_file(self, record: layout.ActionRecord, kv: KeyValue, now: int) -> Event | None:
        action, path, refresh = record
        names, expires = split(path), layout.lease_expiry(kv.lease)
        found, depth = locate(self._tree.root, names)
        if depth == len(names):
            if isinstance(found, Directory):
                raise ReloadRequired
            return Store._update_file(self, action, path, found, kv.value, expires, refresh, now)
        if not isinstance(found, Directory):
            self._covering.add(join(names[:depth]))
            return None
        return Store._put_node(self, action, path, names, kv.value, False, expires, None, now)

    def _follow_directory(
        self, record: layout.ActionRecord, kv: KeyValue, now: int, deleted: bool, named: bool
    ) -> Event | None:
        """Only what is `named` by a transaction's record may replace a file."""
        action, path, refresh = record
        names = split(path)
        found, depth = locate(self._tree.root, names)
        missing = depth < len(names)
        if deleted:
            self.directory_keys.pop(path, None)
        elif not isinstance(found, Directory) and (missing or not named):
            self._covering.add(join(names[:depth]))
            return None
        else:
            self.directory_keys[path] = kv.revision
            if missing or not isinstance(found, Directory):
                prev = None if missing or isinstance(found, Directory) else found
                expires = layout.decode_directory(kv)[1]
                return Store._put_node(
                    self, action, path, names, b"", True, expires, prev, now, refresh
                )
        if missing or not isinstance(found, Directory):
            return None
        expires = 0 if deleted else layout.decode_directory(kv)[1]
        if expires == found.node.expires and not (named and action == UPDATE):
            return None
        return Store._update_directory_ttl(self, path, found.node, expires, now, refresh)

    def _drop_empty(self, names: list[bytes], revision: int) -> None:
        """Take out the directories that were only implied by what has gone."""
        while len(names) > 1 and (path := join(names)) not in self.directory_keys:
            found = self.peek(path)
            if not isinstance(found, Directory) or found.children:
                return
            name = names.pop()
            del self._tree.writable_directory(names, revision).children[name]
            self._tree.size -= node_size(name, found.node)


def build_content(revision: int, keys: Iterable[KeyValue]) -> MirrorContent:
    """All keys at `revision`, given without the prefix. Takes its time, and may do so in a thread.

    A directory that is only implied was created with the first of what is in it.
    """
    newest_name = 0
    nodes: list[tuple[bytes, Node]] = []
    marked: dict[bytes, int] = {}
    files = set()
    for kv in keys:
        if kv.key == layout.IN_ORDER_NAME_KEY:
            newest_name = _number(kv.value)
        if not layout.is_v2_key(kv.key):
            continue
        path = layout.KEYS_ROOT + kv.key
        if path.endswith(b"/"):
            created, expires = layout.decode_directory(kv)
            marked[path[:-1]] = kv.revision
            nodes.append((path[:-1], Node(None, created, created, expires)))
        else:
            files.add(path)
            expires = layout.lease_expiry(kv.lease)
            nodes.append((path, Node(kv.value, kv.revision, kv.created, expires)))
    nodes.sort(key=lambda one: one[1].created)
    tree, ttl, covering = Tree(new_root()), TTLIndex(), set()
    for path, node in nodes:
        if (above := _file_above(path, files)) or (node.value is None and path in files):
            covering.add(above or path)
            marked.pop(path, None)
            continue
        names = split(path)
        if node.value is None:
            tree.writable_directory(names, node.created).node = node
        else:
            tree.writable_directory(names[:-1], node.created).children[names[-1]] = node
        if node.expires:
            ttl.set(path, node.expires)
    content = DecodedStoreSnapshot(revision, Store().stats, [], tree.root, ttl=ttl)
    return MirrorContent(content, marked, covering, newest_name)


def _is_removed(path: bytes, changes: Sequence[KeyChange]) -> bool:
    """Whether something at `path` or below it was removed; anybody could write the record."""
    key = path.removeprefix(layout.KEYS_ROOT) + b"/"
    return any(deleted and (kv.key + b"/").startswith(key) for kv, deleted in changes)


def _file_above(path: bytes, files: set[bytes]) -> bytes | None:
    end = path.find(b"/", len(layout.KEYS_ROOT) + 1)
    while end > 0:
        if path[:end] in files:
            return path[:end]
        end = path.find(b"/", end + 1)
    return None


def _number(value: bytes) -> int:
    return int(value) if len(value) <= 20 and value.isdigit() else 0
