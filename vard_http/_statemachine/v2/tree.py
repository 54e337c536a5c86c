"""The v2 tree: immutable nodes in copy-on-write directories.

The tree has no parent pointers and no cycles, so reference counting frees it and the garbage
collector need not traverse it. Walks use explicit stacks, because keys may be nested beyond
Python's recursion limit.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, Protocol

import msgspec

NODE_BYTES: Final = 256
"""Each node is charged this much beside its name and value. etcd's quota uses the same number."""

_MAX_CACHED_DIRECTORIES: Final = 1024
_MAX_CACHED_PATH_BYTES: Final = 256


class Node(msgspec.Struct, gc=False, frozen=True):
    """The immutable state of a file or directory. A write replaces it with a new one.

    `value` is None for a directory. `modified` and `created` are etcd indexes. `expires` is in
    nanoseconds since 1970, or 0 for a permanent node.
    """

    value: bytes | None
    modified: int
    created: int
    expires: int


class Directory(msgspec.Struct, gc=False):
    """Holds its own node and its children by name, in insertion order.

    `epoch` is the tree's epoch when this object was created. It may be modified in place only while
    that is still the current epoch. `version` belongs to `Tree.version_of`.
    """

    node: Node
    children: dict[bytes, Node | Directory]
    epoch: int
    version: object = None


def split(path: bytes) -> list[bytes]:
    """Returns the segments of a clean absolute path. The root has none."""
    return path.split(b"/")[1:] if len(path) > 1 else []


def join(names: Sequence[bytes]) -> bytes:
    """Returns the absolute path with these segments."""
    return b"/" + b"/".join(names)


def locate(root: Directory, names: Sequence[bytes]) -> tuple[Node | Directory, int]:
    """Follows `names` as far as possible, and returns the last node reached and its depth."""
    current: Node | Directory = root
    depth = 0
    for name in names:
        if not isinstance(current, Directory):
            break
        child = current.children.get(name)
        if child is None:
            break
        current = child
        depth += 1
    return current, depth


def find(root: Directory, path: bytes) -> Node | Directory | None:
    """Returns the node at a clean absolute path, or None."""
    current: Any = root
    try:
        for name in path[1:].split(b"/"):
            current = current.children[name]
    except KeyError, AttributeError:  # a file has no children
        return root if path == b"/" else None
    found: Node | Directory = current
    return found


def expiry(root: Directory, path: bytes) -> int:
    """Returns the expiry time of the node at `path`, or 0 if it is permanent or missing."""
    found = find(root, path)
    node = found.node if isinstance(found, Directory) else found
    return node.expires if node else 0


def earliest(*expiry_times: int) -> int:
    """Returns the first of some expiry times, among which 0 means never."""
    return min(filter(None, expiry_times), default=0)


def node_size(name: bytes, node: Node) -> int:
    """Returns the bytes that a node is charged, without its children."""
    return len(name) + NODE_BYTES + len(node.value or b"")


def size_of(root: Directory) -> int:
    """Returns the bytes that a directory and its descendants are charged, without its own name."""
    size = NODE_BYTES
    directories = [root]
    while directories:
        children = directories.pop().children
        size += len(children) * NODE_BYTES + sum(map(len, children))
        for child in children.values():
            if isinstance(child, Directory):
                directories.append(child)
            else:
                size += len(child.value or b"")
    return size


def new_root() -> Directory:
    """Returns the root of an empty store, with its two permanent directories (v2 contract 5.2)."""
    root = Directory(Node(None, 0, 0, 0), {}, 0)
    for name in (b"0", b"1"):
        root.children[name] = Directory(Node(None, 0, 0, 0), {}, 0)
    return root


def walk(top: Node | Directory | None, path: bytes) -> Iterator[tuple[bytes, Node]]:
    """Yields the nodes at and below `top` with their paths. One with an empty `path` is omitted."""
    if top is not None and path:
        yield path, top.node if isinstance(top, Directory) else top
    stack = [(path, top)] if isinstance(top, Directory) else []
    while stack:
        parent, directory = stack.pop()
        for name, child in directory.children.items():
            path = b"%b/%b" % (parent, name)
            if isinstance(child, Directory):
                stack.append((path, child))
            yield path, child.node if isinstance(child, Directory) else child


class View(Protocol):
    """Is told about each write before it happens. view.py implements it."""

    def preserve(self, names: Sequence[bytes], *, is_ttl_change: bool) -> None: ...

    def detach(self) -> None: ...


class Tree:
    """Holds the root and implements copy-on-write.

    `freeze` starts a new epoch. A directory from an older epoch is copied when a write first passes
    through it, so the frozen content never changes. Reads never copy.

    `size` is `size_of(root)` plus the nodes that DirectorySweeper has not released yet. A caller
    that modifies the result of a `writable_` method must update it.
    """

    def __init__(self, root: Directory, size: int | None = None) -> None:
        self.epoch = root.epoch
        self.size = size_of(root) if size is None else size
        self.root = root
        self.views: dict[View, None] = {}
        self._unshared: dict[bytes, Directory] = {}
        """Caches those results of `find_unshared` that never expire.

        Whatever may remove or share a directory, or give it a TTL, clears this.
        """

    def freeze(self) -> Directory:
        """Returns the current root, whose content will not change any more."""
        self.epoch += 1
        self._unshared.clear()
        return self.root

    def add_view(self, view: View) -> None:
        self.views[view] = None
        self._unshared.clear()

    def remove_view(self, view: View) -> None:
        self.views.pop(view, None)

    def version_of(self, directory: Directory) -> object:
        """Returns an object that stays the same until the next write at or below `directory`."""
        if directory.version is None:
            directory.version = object()
            self._unshared.clear()
        return directory.version

    def find_unshared(self, path: bytes) -> Directory | None:
        """Returns the directory at `path` if its files may be replaced without further steps."""
        if (cached := self._unshared.get(path)) is not None:
            return cached
        if self.views:
            return None
        directory = self.root
        directory.version = None
        may_cache = len(path) <= _MAX_CACHED_PATH_BYTES
        for name in path[1:].split(b"/"):
            child = directory.children.get(name)
            if type(child) is not Directory:
                return None
            directory = child
            directory.version = None
            if directory.node.expires:
                may_cache = False
        if directory.epoch != self.epoch:
            return None
        if may_cache:
            if len(self._unshared) >= _MAX_CACHED_DIRECTORIES:
                self._unshared.clear()
            self._unshared[path] = directory
        return directory

    def expiry_above(self, path: bytes) -> int:
        """Returns when the first of the directories above `path` expires, or 0 for never."""
        if path.rpartition(b"/")[0] in self._unshared:
            return 0
        expires = 0
        directory = self.root
        for name in split(path)[:-1]:
            child = directory.children.get(name)
            if not isinstance(child, Directory):
                break
            directory = child
            if child.node.expires:
                expires = earliest(expires, child.node.expires)
        return expires

    def writable_parent(self, names: Sequence[bytes], index: int) -> Directory:
        """Returns the directory in which the entry at `names` may be set or removed."""
        if self.views:
            self._preserve(names, is_ttl_change=False)
        return self.writable_directory(names[:-1], index)

    def replace_directory_node(self, names: Sequence[bytes], node: Node) -> None:
        """Gives the existing directory at `names` a new node."""
        self._preserve(names, is_ttl_change=True)
        self.writable_directory(names, node.modified).node = node

    def _preserve(self, names: Sequence[bytes], *, is_ttl_change: bool) -> None:
        for view in list(self.views):
            view.preserve(names, is_ttl_change=is_ttl_change)

    def writable_directory(self, names: Sequence[bytes], index: int) -> Directory:
        """Returns the directory at `names`, copied if necessary so that it may be modified.

        Missing directories are created with `index`. The path must not lead through a file.
        Views are not told, so only a tree that is being built may be changed through this alone.
        """
        self._unshared.clear()
        epoch = self.epoch
        directory = self.root
        if directory.epoch != epoch:
            directory = self.root = _copy(directory, epoch)
        for name in names:
            directory.version = None
            child = directory.children.get(name)
            if child is None:
                child = Directory(Node(None, index, index, 0), {}, epoch)
                directory.children[name] = child
                self.size += len(name) + NODE_BYTES
            elif not isinstance(child, Directory):
                raise TypeError(f"{name!r} is a file")
            elif child.epoch != epoch:
                child = _copy(child, epoch)
                directory.children[name] = child
            directory = child
        directory.version = None
        return directory


def _copy(directory: Directory, epoch: int) -> Directory:
    return Directory(directory.node, directory.children.copy(), epoch)
