"""Mirrors the v3 keys below a prefix as a v2 tree, whose index is the v3 revision.

The tree depends only on the current keys and not on their history, so all gateways agree.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from vard_http._api.v2_gateway import layout
from vard_http._api.v2_gateway.planning import PlannedWrite, PlanningStore
from vard_http._statemachine.v2 import Directory, Event, Node, Store
from vard_http._statemachine.v2.event import DELETE, EXPIRE, SET, UPDATE
from vard_http._statemachine.v2.event_history import first_match, history_cleared
from vard_http._statemachine.v2.snapshot import DecodedStoreSnapshot
from vard_http._statemachine.v2.tree import (
    Tree,
    expiry,
    find,
    join,
    locate,
    new_root,
    node_size,
    split,
)
from vard_http._statemachine.v2.ttl import TTLIndex
from vard_http._statemachine.v2.watch import Deliver, GapCallback, Watcher
from vard_http.client.v3.messages import KeyValue

_NO_RECORD: Final = layout.ActionRecord("", b"", False)

_BEYOND_ALL_INDEXES: Final = 1 << 64
"""An index has 64 bits."""


class ReloadRequired(Exception):
    """Raised when a change affects keys that a file hides. All keys must then be read again."""


class KeyChange(NamedTuple):
    """A put or a delete of one key, given without the prefix."""

    kv: KeyValue
    deleted: bool


class MirrorContent(NamedTuple):
    """The tree built from all keys at one revision.

    `directory_keys` and `newest_name` are as in PlanningStore. `shadowing_files` has the paths of
    the files that hide other keys.
    """

    store: DecodedStoreSnapshot
    directory_keys: dict[bytes, int]
    shadowing_files: set[bytes]
    newest_name: int


class TreeMirror(PlanningStore):
    """Applies v3 changes to the tree and turns them into v2 events.

    PlanningStore overrides the mutating methods so that they only plan. This class therefore calls
    Store's versions explicitly when it really changes the tree.
    """

    def __init__(self, prefix: bytes) -> None:
        super().__init__(prefix)
        self._shadowing_files: set[bytes] = set()
        self._unfinished_revision = 0
        """`apply_revision` has begun this revision, and may add further events to it."""

    def load(self, content: MirrorContent) -> None:
        """Replaces the tree with `content`, and drops all watchers.

        Even one that waits for a later index may have got that index from another history.
        """
        self._hub.drop_watchers_with_gap(before=_BEYOND_ALL_INDEXES)
        store = content.store
        store.stats = self.stats
        self.adopt(store)
        self.directory_keys = content.directory_keys
        self._shadowing_files = content.shadowing_files
        self._unfinished_revision = 0
        self.newest_name = content.newest_name
        # The first write has revision 2, so a mirror at revision 1 has missed nothing.
        self.history.start_index = store.index + 1 if store.index > 1 else 1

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
        """Works like Store's, but reports a gap in place of one of several events with one index.

        A client continues from the next index, so it would miss the others. Error 401 makes it read
        the keys again. A long poll that is open is ended, and gets that error when it is repeated.
        Without `since`, the repeated poll would miss all events, so such a poll gets the first.
        """
        past = self.history.scan(path, recursive, since, self.index) if since else None
        if past is not None and self._may_have_several_events(past.index, path, recursive):
            raise history_cleared(past.index + 1, since, self.index)

        def deliver_unless_several(events: Sequence[Event]) -> bool:
            if self._may_have_several_events(events[0].index, path, recursive):
                on_gap()
                return False
            return deliver(events)

        return super().watch(
            path,
            recursive=recursive,
            stream=stream,
            since=since,
            deliver=deliver_unless_several if since and not stream else deliver,
            on_gap=on_gap,
        )

    def _may_have_several_events(self, revision: int, path: bytes, recursive: bool) -> bool:
        """Returns False only if the history shows that a watch has at most one in `revision`."""
        is_whole = self.history.start_index <= revision <= self.index
        if not is_whole or revision == self._unfinished_revision:
            return True
        events = takewhile(lambda event: event.index == revision, self.history.since(revision))
        return all(first_match(events, path, recursive) for _ in range(2))

    def has_content(self, content: MirrorContent) -> bool:
        """Returns whether `content` has the same keys, values, revisions and expiry times.

        It ignores the indexes of implicit directories, which depend on when a mirror was loaded.
        It may run in a thread while the mirror changes, because it iterates only over `content`.
        """
        if content.directory_keys != self.directory_keys:
            return False
        pairs = [(self.root, content.store.root)]
        while pairs:
            ours, theirs = pairs.pop()
            has_same_size = len(ours.children) == len(theirs.children)
            if not has_same_size or ours.node.expires != theirs.node.expires:
                return False
            for name, other in theirs.children.items():
                child = ours.children.get(name)
                if isinstance(child, Directory) and isinstance(other, Directory):
                    pairs.append((child, other))
                elif child != other:
                    return False
        return True

    def apply_revision(self, revision: int, changes: Sequence[KeyChange], now: int) -> Event | None:
        """Applies all changes of one revision and returns the last v2 event, if any.

        A change without an action record comes from a v3 client. Such a put is a `set`, and such a
        delete is a `delete`, or an `expire` if the file had a TTL. Raises ReloadRequired, in which
        case the revision may be applied only in part.
        """
        if len(changes) == 1 and (overwritten := self._try_overwrite(revision, changes[0], now)):
            return overwritten
        self._unfinished_revision = revision
        event: Event | None = None
        record = _NO_RECORD
        for kv, deleted in changes:
            if kv.key == layout.LAST_ACTION_KEY and not deleted:
                record = layout.decode_record(kv.value) or _NO_RECORD
            elif kv.key == layout.IN_ORDER_NAME_KEY and not deleted:
                self.newest_name = _parse_name(kv.value)
        emptied: set[bytes] = set()
        is_removal = record.action in layout.REMOVAL_ACTIONS and _is_removed(record.path, changes)
        if is_removal and self.peek(record.path) is not None:
            # Store increments the index, which must result in `revision` for every event.
            self.index = revision - 1
            event = Store._remove(self, record.action, record.path, now)
            changes = [*self._changes_outside(record.path, changes)]
            emptied.add(record.path.rpartition(b"/")[0])
        for kv, deleted in changes:
            if not layout.is_v2_key(kv.key):
                continue
            self.index = revision - 1
            path = layout.KEYS_ROOT + kv.key.rstrip(b"/")
            is_recorded = record.path == path
            action = record if is_recorded else layout.ActionRecord(SET, path, False)
            if kv.key.endswith(b"/"):
                event = self._apply_directory_change(action, kv, now, deleted, is_recorded) or event
            elif not deleted:
                event = self._apply_file_change(action, kv, now) or event
            elif path in self._shadowing_files:
                # The keys that this file hid become visible, and the mirror does not have them.
                raise ReloadRequired
            elif isinstance(found := self.peek(path), Node) and not is_recorded:
                event = Store._remove(self, EXPIRE if found.expires else DELETE, path, now)
            if deleted:
                emptied.add(layout.KEYS_ROOT + kv.key.rpartition(b"/")[0])
        for path in emptied:
            self._prune_implicit_directories(split(path), revision)
        self.index = revision
        self._unfinished_revision = 0
        self.stats.expire_count += event is not None and event.action == EXPIRE
        return event

    def _try_overwrite(self, revision: int, change: KeyChange, now: int) -> Event | None:
        """Applies the most common revision, a lone put of a known file, or else returns None."""
        kv, deleted = change
        path = layout.KEYS_ROOT + kv.key
        found = find(self._tree.root, path)
        if deleted or type(found) is not Node:
            return None
        self.index = revision - 1
        expires = layout.lease_expiry(kv.lease)
        return Store._update_file(self, SET, path, found, kv.value, expires, False, now)

    def plan_expiries(self, now: int) -> Iterator[PlannedWrite]:
        """Yields a planned delete for each expired node. It stops at one that was not deleted.

        That node is put back into the TTL index, so the next call tries it again.
        """
        while (path := self._ttl.pop_due(now)) is not None:
            expires = expiry(self._tree.root, path)
            if not expires:
                continue
            try:
                yield self._remove(EXPIRE, path, now)
            finally:
                still_exists = expires == expiry(self._tree.root, path)
                if still_exists:
                    self._ttl.set(path, expires)
            if still_exists:
                return

    def _changes_outside(self, removed: bytes, changes: Iterable[KeyChange]) -> Iterator[KeyChange]:
        """Yields the changes other than the deletes below `removed`. Raises ReloadRequired."""
        below = removed.removeprefix(layout.KEYS_ROOT) + b"/"
        for change in changes:
            key = change.kv.key
            if not change.deleted or not key.startswith(below):
                yield change
            elif key.endswith(b"/"):
                self.directory_keys.pop(layout.KEYS_ROOT + key[:-1], None)
            elif self._shadowing_files and layout.KEYS_ROOT + key in self._shadowing_files:
                raise ReloadRequired

    def _apply_file_change(
        self, record: layout.ActionRecord, kv: KeyValue, now: int
    ) -> Event | None:
        """Applies a put of a file's key. Returns None if a file above it hides the key."""
        action, path, refresh = record
        names = split(path)
        expires = layout.lease_expiry(kv.lease)
        found, depth = locate(self._tree.root, names)
        if depth == len(names):
            if isinstance(found, Directory):
                # The new file hides the whole directory.
                raise ReloadRequired
            return Store._update_file(self, action, path, found, kv.value, expires, refresh, now)
        if not isinstance(found, Directory):
            self._shadowing_files.add(join(names[:depth]))
            return None
        return Store._put_node(self, action, path, names, kv.value, False, expires, None, now)

    def _apply_directory_change(
        self, record: layout.ActionRecord, kv: KeyValue, now: int, deleted: bool, is_recorded: bool
    ) -> Event | None:
        """Applies a put or delete of a directory's key, and returns the event if there is one.

        The directory may replace a file only if the transaction's action record names its path.
        """
        action, path, refresh = record
        names = split(path)
        found, depth = locate(self._tree.root, names)
        missing = depth < len(names)
        if deleted:
            self.directory_keys.pop(path, None)
        elif not isinstance(found, Directory) and (missing or not is_recorded):
            self._shadowing_files.add(join(names[:depth]))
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
        # Creating or deleting the key of an existing directory is invisible unless the TTL changes.
        if expires == found.node.expires and not (is_recorded and action == UPDATE):
            return None
        return Store._update_directory_ttl(self, path, found.node, expires, now, refresh)

    def _prune_implicit_directories(self, names: list[bytes], revision: int) -> None:
        """Removes the directory at `names` and its ancestors while they are empty and keyless."""
        while len(names) > 1 and (path := join(names)) not in self.directory_keys:
            found = self.peek(path)
            if not isinstance(found, Directory) or found.children:
                return
            del self._tree.writable_parent(names, revision).children[names[-1]]
            self._tree.size -= node_size(names.pop(), found.node)


def build_content(revision: int, keys: Iterable[KeyValue]) -> MirrorContent:
    """Builds the tree from all keys at `revision`, which are given without the prefix.

    This is slow and may run in a thread. An implicit directory gets the createdIndex of its oldest
    descendant.
    """
    newest_name = 0
    nodes: list[tuple[bytes, Node]] = []
    directory_keys: dict[bytes, int] = {}
    files = set()
    for kv in keys:
        if kv.key == layout.IN_ORDER_NAME_KEY:
            newest_name = _parse_name(kv.value)
        if not layout.is_v2_key(kv.key):
            continue
        path = layout.KEYS_ROOT + kv.key
        if path.endswith(b"/"):
            created, expires = layout.decode_directory(kv)
            directory_keys[path[:-1]] = kv.revision
            nodes.append((path[:-1], Node(None, created, created, expires)))
        else:
            files.add(path)
            expires = layout.lease_expiry(kv.lease)
            nodes.append((path, Node(kv.value, kv.revision, kv.created, expires)))
    nodes.sort(key=lambda entry: entry[1].created)
    tree = Tree(new_root())
    ttl = TTLIndex()
    shadowing_files = set()
    for path, node in nodes:
        above = _ancestor_file(path, files)
        if above or (node.value is None and path in files):
            shadowing_files.add(above or path)
            directory_keys.pop(path, None)
            continue
        names = split(path)
        if node.value is None:
            tree.writable_directory(names, node.created).node = node
        else:
            tree.writable_directory(names[:-1], node.created).children[names[-1]] = node
        if node.expires:
            ttl.set(path, node.expires)
    content = DecodedStoreSnapshot(revision, Store().stats, [], tree.root, ttl=ttl)
    return MirrorContent(content, directory_keys, shadowing_files, newest_name)


def _is_removed(path: bytes, changes: Sequence[KeyChange]) -> bool:
    """Returns whether a key at or below `path` was deleted. Any v3 client can forge a record."""
    key = path.removeprefix(layout.KEYS_ROOT) + b"/"
    return any(deleted and (kv.key + b"/").startswith(key) for kv, deleted in changes)


def _ancestor_file(path: bytes, files: set[bytes]) -> bytes | None:
    """Returns the first proper prefix of `path` that is a file, or None."""
    end = path.find(b"/", len(layout.KEYS_ROOT) + 1)
    while end > 0:
        if path[:end] in files:
            return path[:end]
        end = path.find(b"/", end + 1)
    return None


def _parse_name(value: bytes) -> int:
    """Parses an in-order name of up to 20 digits. Returns 0 for any other value."""
    return int(value) if len(value) <= 20 and value.isdigit() else 0
