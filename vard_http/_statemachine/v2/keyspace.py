"""The operations on the v2 tree, with etcd's checks (v2 contract 5).

The order of the checks decides which error a client gets. All checks precede the first change, so
an operation that raises StoreError has changed nothing but the statistics. The numbers after
"Raises" are the codes from `errors`, in the order in which they are checked.
"""

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

from vard_http._statemachine.v2 import errors, event
from vard_http._statemachine.v2.errors import StoreError
from vard_http._statemachine.v2.event import GET, SET, Event
from vard_http._statemachine.v2.listing import Listing
from vard_http._statemachine.v2.stats import Stats
from vard_http._statemachine.v2.sweeper import DirectorySweeper
from vard_http._statemachine.v2.tree import (
    Directory,
    Node,
    Tree,
    expiry,
    find,
    join,
    locate,
    new_root,
    node_size,
    split,
)
from vard_http._statemachine.v2.ttl import TTLIndex, normalize_expiry

_READ_ONLY_PATHS: Final = frozenset({b"/", b"/0", b"/1"})


class Keyspace:
    """Holds the tree, the etcd index and the expiry times.

    Paths are clean, absolute and internal: client keys are below `/1`, cluster metadata is below
    `/0`, and users and roles are below `/2`. `now` and `expires` are nanoseconds since 1970, and an
    `expires` of None or 0 means never. Writes take the time from their command, so members that
    apply the same commands reach the same state.
    """

    def __init__(self) -> None:
        self.index = 0
        """The etcd index counts the successful writes."""
        self.stats = Stats()
        self.recursive_gets = 0
        self.blocked_creates = 0
        """Counts creates whose path led through a file.

        The statistics count them as failed sets too.
        """
        self._action = GET
        """Names the current operation, so that `_reject` increments the right counter."""
        self._tree = Tree(new_root())
        self._ttl = TTLIndex()
        self._sweeper = DirectorySweeper(self._tree, self._ttl)
        self.author = ""
        """Identifies the client of the current operation for the key history."""
        self._recorder: Callable[[Event, Directory | None, str], None] | None = None

    def register_recorder(self, recorder: Callable[[Event, Directory | None, str], None]) -> None:
        """Calls `recorder` with the event, the deleted directory and the author of each write."""
        self._recorder = recorder

    def _publish(self, event: Event, removed: Directory | None = None) -> Event:
        """Announces a write and returns its event.

        `removed` is the directory it deleted, if any.
        """
        raise NotImplementedError

    def get(self, path: bytes, recursive: bool = False, sorted: bool = False, *, now: int) -> Event:
        """Reads a node (v2 contract 5.7). Raises 100, 104.

        For a directory the event is a Listing, which is valid until the next write.
        """
        self._action = GET
        self.recursive_gets += recursive
        found = self._find(path)
        self.stats.gets_success += 1
        if isinstance(found, Node):
            return Event(GET, path, self.index, found, None, now)
        fields = GET, path, self.index, found.node, None, now
        return Listing(
            *fields, tree=self._tree, directory=found, recursive=recursive, ordered=sorted
        )

    def set(
        self,
        path: bytes,
        value: bytes,
        directory: bool = False,
        expires: int | None = None,
        refresh: bool = False,
        *,
        now: int,
    ) -> Event:
        """Creates or replaces a node. With `refresh` the file must exist and keeps its value.

        Raises 104, 100 (refresh only), 107, 102.
        """
        self._action = SET
        names = split(path)
        found, depth = locate(self._tree.root, names)
        missing = depth < len(names)
        if missing and (refresh or not isinstance(found, Directory)):
            self._reject_unreachable(names, found, depth)
        self._reject_if_read_only(path)
        prev = None
        if not missing:
            if isinstance(found, Directory):
                self._reject(errors.NOT_A_FILE, path)
            if refresh and found.value is not None:
                value = found.value
            prev = found
        self.stats.sets_success += 1
        return self._put_node(SET, path, names, value, directory, expires, prev, now, refresh)

    def overwrite(self, path: bytes, value: bytes, expires: int | None, now: int) -> Event:
        """Does the same as `set` does for a file, with a fast path if the file exists."""
        tree = self._tree
        parent_path, _, name = path.rpartition(b"/")
        parent = tree.find_unshared(parent_path)
        if parent is not None:
            prev = parent.children.get(name)
            if type(prev) is Node:
                expires = normalize_expiry(expires) if expires else 0
                if expires != prev.expires:
                    self._ttl.set(path, expires)
                index = self.index = self.index + 1
                node = parent.children[name] = Node(value, index, index, expires)
                tree.size += len(value) - len(prev.value or b"")
                self.stats.sets_success += 1
                return self._publish(Event(SET, path, index, node, prev, now))
        return self.set(path, value, expires=expires, now=now)

    def create(
        self,
        path: bytes,
        value: bytes,
        directory: bool = False,
        in_order: bool = False,
        expires: int | None = None,
        *,
        now: int,
    ) -> Event:
        """Creates a node that does not exist yet. Raises 107, 104, 105.

        With `in_order` the node is a child of `path`, named after the new index in 20 digits.
        """
        self._action = event.CREATE
        if in_order:
            path = b"%b/%020d" % (path, self.next_in_order_name())
        self._reject_if_read_only(path)
        names = split(path)
        found, depth = locate(self._tree.root, names)
        if depth == len(names):
            self._reject(errors.KEY_EXISTS, path)
        if not isinstance(found, Directory):
            self._reject_unreachable(names, found, depth)
        self.stats.create_success += 1
        return self._put_node(event.CREATE, path, names, value, directory, expires, None, now)

    def next_in_order_name(self) -> int:
        """Returns the number that names the next node created in order."""
        return self.index + 1

    def update(
        self,
        path: bytes,
        value: bytes,
        expires: int | None = None,
        refresh: bool = False,
        *,
        now: int,
    ) -> Event:
        """Changes an existing node, which keeps its createdIndex. Raises 107, 100, 104, 102.

        Only the TTL of a directory can change. Its event shows the new modifiedIndex, but the
        stored directory keeps the old one.
        """
        self._action = event.UPDATE
        self._reject_if_read_only(path)
        found = self._find(path)
        if value and isinstance(found, Directory):
            self._reject(errors.NOT_A_FILE, path)
        self.stats.update_success += 1
        if not isinstance(found, Directory):
            return self._update_file(event.UPDATE, path, found, value, expires, refresh, now)
        return self._update_directory_ttl(path, found.node, expires or 0, now, refresh)

    def compare_and_swap(
        self,
        path: bytes,
        value: bytes,
        prev_value: bytes | None = None,
        prev_index: int = 0,
        expires: int | None = None,
        refresh: bool = False,
        *,
        now: int,
    ) -> Event:
        """Changes a file if it has this value and modifiedIndex. Raises 107, 100, 104, 102, 101.

        An empty `prev_value` and a `prev_index` of 0 are not compared.
        """
        self._action = event.COMPARE_AND_SWAP
        self._reject_if_read_only(path)
        found = self._compare_file(path, prev_value, prev_index)
        self.stats.compare_and_swap_success += 1
        return self._update_file(event.COMPARE_AND_SWAP, path, found, value, expires, refresh, now)

    def delete(
        self, path: bytes, directory: bool = False, recursive: bool = False, *, now: int
    ) -> Event:
        """Deletes a node; `recursive` implies `directory`. Raises 107, 100, 104, 102, 108."""
        self._action = event.DELETE
        self._reject_if_read_only(path)
        found = self._find(path)
        if isinstance(found, Directory):
            if not (directory or recursive):
                self._reject(errors.NOT_A_FILE, path)
            if found.children and not recursive:
                self._reject(errors.DIRECTORY_NOT_EMPTY, path)
        self.stats.delete_success += 1
        return self._remove(event.DELETE, path, now)

    def compare_and_delete(
        self, path: bytes, prev_value: bytes | None = None, prev_index: int = 0, *, now: int
    ) -> Event:
        """Deletes a file if it has this value and modifiedIndex. Raises 100, 104, 102, 101."""
        self._action = event.COMPARE_AND_DELETE
        self._compare_file(path, prev_value, prev_index)
        self.stats.compare_and_delete_success += 1
        return self._remove(event.COMPARE_AND_DELETE, path, now)

    def delete_expired(self, cutoff: int) -> list[Event]:
        """Deletes the nodes that expire at or before `cutoff`, earliest first (v2 contract 8)."""
        events = []
        while (path := self._ttl.pop_due(cutoff)) is not None:
            # The index may still list a descendant of a deleted directory; see `sweeper`.
            if expiry(self._tree.root, path):
                self.stats.expire_count += 1
                events.append(self._remove(event.EXPIRE, path, cutoff))
        return events

    def _find(self, path: bytes) -> Node | Directory:
        """Returns the node at `path`. Raises 100, 104."""
        found = find(self._tree.root, path)
        if found is None:
            names = split(path)
            self._reject_unreachable(names, *locate(self._tree.root, names))
        return found

    def _remove(self, action: str, path: bytes, now: int) -> Event:
        """Removes a node and its descendants."""
        names = split(path)
        index = self.index = self.index + 1
        # A view of the directory itself leaves the tree in the next step, and then still reads it.
        is_shared = self._recorder is not None or bool(self._tree.views)
        found = self._tree.writable_parent(names, index).children.pop(names[-1])
        directory = found if isinstance(found, Directory) else None
        node = found.node if isinstance(found, Directory) else found
        self._tree.size -= node_size(names[-1], node)
        if node.expires:
            self._ttl.discard(path)
        if directory is not None:
            self._sweeper.add(path, directory, shared=is_shared)
        return self._publish(Event(action, path, index, None, node, now), directory)

    def _put_node(
        self,
        action: str,
        path: bytes,
        names: list[bytes],
        value: bytes,
        directory: bool,
        expires: int | None,
        prev: Node | None,
        now: int,
        refresh: bool = False,
    ) -> Event:
        """Stores a new node at `path`, replacing the file `prev` if there is one."""
        index = self.index = self.index + 1
        expires = normalize_expiry(expires or 0)
        tree = self._tree
        node = Node(None if directory else value, index, index, expires)
        parent = tree.writable_parent(names, index)
        parent.children[names[-1]] = Directory(node, {}, tree.epoch) if directory else node
        if prev is None:
            tree.size += node_size(names[-1], node)
            self._reschedule_expiry(path, expires, 0)
        else:
            tree.size += len(node.value or b"") - len(prev.value or b"")
            self._reschedule_expiry(path, expires, prev.expires)
        return self._publish(Event(action, path, index, node, prev, now, refresh))

    def _update_file(
        self,
        action: str,
        path: bytes,
        prev: Node,
        value: bytes,
        expires: int | None,
        refresh: bool,
        now: int,
    ) -> Event:
        """Gives the file `prev` a new value and TTL, and preserves its createdIndex."""
        index = self.index = self.index + 1
        names = split(path)
        old_value = prev.value or b""
        node = Node(old_value if refresh else value, index, prev.created, expires or 0)
        self._tree.writable_parent(names, index).children[names[-1]] = node
        self._tree.size += len(node.value or b"") - len(old_value)
        self._reschedule_expiry(path, node.expires, prev.expires)
        return self._publish(Event(action, path, index, node, prev, now, refresh))

    def _update_directory_ttl(
        self, path: bytes, prev: Node, expires: int, now: int, refresh: bool
    ) -> Event:
        """Changes the expiry time of the directory at `path`."""
        index = self.index = self.index + 1
        node = Node(None, prev.modified, prev.created, expires)
        self._tree.replace_directory_node(split(path), node)
        self._reschedule_expiry(path, expires, prev.expires)
        event_node = Node(None, index, prev.created, expires)
        return self._publish(Event(event.UPDATE, path, index, event_node, prev, now, refresh))

    def _reschedule_expiry(self, path: bytes, expires: int, before: int) -> None:
        if expires != before:
            self._ttl.set(path, expires)

    def _compare_file(self, path: bytes, prev_value: bytes | None, prev_index: int) -> Node:
        """Returns the file at `path` if its value and modifiedIndex match. Raises otherwise."""
        found = self._find(path)
        if isinstance(found, Directory):
            self._reject(errors.NOT_A_FILE, path)
        causes = []
        if prev_value and prev_value != found.value:
            causes.append(b"[%b != %b]" % (prev_value, found.value or b""))
        if prev_index and prev_index != found.modified:
            causes.append(b"[%d != %d]" % (prev_index, found.modified))
        if causes:
            self._reject(errors.COMPARE_FAILED, b" ".join(causes))
        return found

    def _reject_if_read_only(self, path: bytes) -> None:
        if path in _READ_ONLY_PATHS:
            self._reject(errors.ROOT_READ_ONLY, b"/")

    def _reject_unreachable(
        self, names: Sequence[bytes], stop: Node | Directory, depth: int
    ) -> NoReturn:
        """Raises the error for a path that `locate` could follow only as far as `depth`."""
        if isinstance(stop, Directory):
            self._reject(errors.KEY_NOT_FOUND, join(names[: depth + 1]))
        self._reject(errors.NOT_A_DIRECTORY, join(names[:depth]))

    def _reject(self, code: int, cause: bytes) -> NoReturn:
        """Counts the current operation as rejected and raises StoreError."""
        self.stats.count_rejected(self._action, code)
        self.blocked_creates += self._action == event.CREATE and code == errors.NOT_A_DIRECTORY
        raise StoreError(code, cause, self.index)
