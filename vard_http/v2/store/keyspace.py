"""The operations of the v2 tree: what each checks, in which order, and what it does (contract 5).

Checks come first: an operation that raises StoreError has changed nothing but `stats`.
"""

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

from vard_http.v2.store import errors, event
from vard_http.v2.store.errors import StoreError
from vard_http.v2.store.event import GET, SET, Event
from vard_http.v2.store.listing import Listing
from vard_http.v2.store.stats import Stats
from vard_http.v2.store.sweeper import DirectorySweeper
from vard_http.v2.store.tree import (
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
from vard_http.v2.store.ttl import TTLIndex, normalize_expiry

_READ_ONLY_PATHS: Final = frozenset({b"/", b"/0", b"/1"})


class Keyspace:
    """The tree, the etcd index and the expiry times.

    Paths are clean, absolute and the store's own: user keys are below `/1`, cluster bookkeeping
    below `/0`, auth below `/2`. `now` and `expires` are nanoseconds since 1970; `expires` of None
    or 0 means never. Writes carry the time of their command, so that replicas that apply the same
    commands are the same.
    """

    def __init__(self) -> None:
        self.index = 0
        """The etcd index: the number of successful writes so far."""
        self.stats = Stats()
        self.recursive_gets = 0
        self.blocked_creates = 0
        """Creates that met a file on their way; the statistics count them as failed sets, too."""
        self._action = GET
        """What is being done, for the counters of what is refused."""
        self._tree = Tree(new_root())
        self._ttl = TTLIndex()
        self._sweeper = DirectorySweeper(self._tree, self._ttl)
        self.author = ""
        """Who asked for what is done now."""
        self.recorder: Callable[[Event, Directory | None, str], None] | None = None
        """Is told of each write, with the directory that it removed, and who asked for it."""

    def _publish(self, event: Event, removed: Directory | None = None) -> Event:
        """Tell of a write; `removed` is what went with a directory."""
        raise NotImplementedError

    def get(self, path: bytes, recursive: bool = False, sorted: bool = False, *, now: int) -> Event:
        """Read a node (contract 5.7). Raises 100, 104.

        The event of a directory is a Listing, to be rendered before the next write.
        """
        self._action = GET
        self.recursive_gets += recursive
        found = self._find(path)
        self.stats.gets_success += 1
        if isinstance(found, Node):
            return Event(GET, path, self.index, found, None, now)
        fields = GET, path, self.index, found.node, None, now
        return Listing(*fields, directory=found, recursive=recursive, ordered=sorted)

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
        """Create or replace a node; `refresh` keeps the value of a file that must exist.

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

    def overwrite(self, path: bytes, value: bytes, now: int) -> Event:
        """`set` of a value and no more, in few steps where a file without a TTL is there."""
        tree, (above, _, name) = self._tree, path.rpartition(b"/")
        parent = find(tree.root, above)
        if type(parent) is Directory and parent.epoch == tree.epoch:
            prev = parent.children.get(name)
            if type(prev) is Node and not prev.expires:
                index = self.index = self.index + 1
                node = parent.children[name] = Node(value, index, index, 0)
                tree.size += len(value) - len(prev.value or b"")
                self.stats.sets_success += 1
                return self._publish(Event(SET, path, index, node, prev, now))
        return self.set(path, value, now=now)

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
        """Create a node that is not there, with `in_order` a child of `path` named by the index.

        Raises 107, 104, 105.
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
        """The number by which a node that is created in order is called."""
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
        """Change an existing node, which keeps its createdIndex; of a directory only the TTL.

        The event of a directory shows the new modifiedIndex, but the directory keeps its old one.
        Raises 107, 100, 104, 102.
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
        """Change a file that has this value and modifiedIndex; empty and 0 are not compared.

        Raises 107, 100, 104, 102, 101.
        """
        self._action = event.COMPARE_AND_SWAP
        self._reject_if_read_only(path)
        found = self._compare_file(path, prev_value, prev_index)
        self.stats.compare_and_swap_success += 1
        return self._update_file(event.COMPARE_AND_SWAP, path, found, value, expires, refresh, now)

    def delete(
        self, path: bytes, directory: bool = False, recursive: bool = False, *, now: int
    ) -> Event:
        """Remove a node; `recursive` implies `directory`. Raises 107, 100, 104, 102, 108."""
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
        """Remove a file that has this value and modifiedIndex. Raises 100, 104, 102, 101."""
        self._action = event.COMPARE_AND_DELETE
        self._compare_file(path, prev_value, prev_index)
        self.stats.compare_and_delete_success += 1
        return self._remove(event.COMPARE_AND_DELETE, path, now)

    def delete_expired(self, cutoff: int) -> list[Event]:
        """Remove all that expires at or before `cutoff`, in order of expiry (contract 8)."""
        events = []
        while (path := self._ttl.pop_due(cutoff)) is not None:
            if expiry(self._tree.root, path):
                self.stats.expire_count += 1
                events.append(self._remove(event.EXPIRE, path, cutoff))
        return events

    def _find(self, path: bytes) -> Node | Directory:
        """The node at `path`. Raises 100, 104."""
        found = find(self._tree.root, path)
        if found is None:
            names = split(path)
            self._reject_unreachable(names, *locate(self._tree.root, names))
        return found

    def _remove(self, action: str, path: bytes, now: int) -> Event:
        """Remove a node with all below it."""
        names = split(path)
        index = self.index = self.index + 1
        found = self._tree.writable_directory(names[:-1], index).children.pop(names[-1])
        directory = found if isinstance(found, Directory) else None
        node = found.node if isinstance(found, Directory) else found
        self._tree.size -= node_size(names[-1], node)
        if node.expires:
            self._ttl.discard(path)
        if directory is not None:
            self._sweeper.add(path, directory, shared=self.recorder is not None)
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
        """Put a new node at `path`, in place of the file `prev` if there is one."""
        index = self.index = self.index + 1
        expires = normalize_expiry(expires or 0)
        tree = self._tree
        node = Node(None if directory else value, index, index, expires)
        parent = tree.writable_directory(names[:-1], index)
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
        """Put new value and TTL into the file `prev`, which keeps its createdIndex."""
        index = self.index = self.index + 1
        names, before = split(path), prev.value or b""
        node = Node(before if refresh else value, index, prev.created, expires or 0)
        self._tree.writable_directory(names[:-1], index).children[names[-1]] = node
        self._tree.size += len(node.value or b"") - len(before)
        self._reschedule_expiry(path, node.expires, prev.expires)
        return self._publish(Event(action, path, index, node, prev, now, refresh))

    def _update_directory_ttl(
        self, path: bytes, prev: Node, expires: int, now: int, refresh: bool
    ) -> Event:
        """Have the directory at `path` expire at another time."""
        index = self.index = self.index + 1
        owned = self._tree.writable_directory(split(path), index)
        owned.node = Node(None, prev.modified, prev.created, expires)
        self._reschedule_expiry(path, expires, prev.expires)
        shown = Node(None, index, prev.created, expires)
        return self._publish(Event(event.UPDATE, path, index, shown, prev, now, refresh))

    def _reschedule_expiry(self, path: bytes, expires: int, before: int) -> None:
        if expires != before:
            self._ttl.set(path, expires)

    def _compare_file(self, path: bytes, prev_value: bytes | None, prev_index: int) -> Node:
        """The file at `path` if value and modifiedIndex match; empty and 0 are not compared."""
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
        """Refuse a path that `locate` could follow no further than `depth`."""
        if isinstance(stop, Directory):
            self._reject(errors.KEY_NOT_FOUND, join(names[: depth + 1]))
        self._reject(errors.NOT_A_DIRECTORY, join(names[:depth]))

    def _reject(self, code: int, cause: bytes) -> NoReturn:
        self.stats.count_rejected(self._action, code)
        self.blocked_creates += self._action == event.CREATE and code == errors.NOT_A_DIRECTORY
        raise StoreError(code, cause, self.index)
