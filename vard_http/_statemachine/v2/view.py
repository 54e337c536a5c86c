"""Shows one directory as it was at one moment, while the tree goes on changing.

A view copies nothing when it is opened. It reads the live tree, which tells it about each write
beforehand. If the write changes an entry that the view shows, the view keeps the old entry. So it
holds only what has been replaced within its own directory, and knows how much that is.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from vard_http._statemachine.v2.retained import RetainedMemory
from vard_http._statemachine.v2.tree import NODE_BYTES, Directory, Node, Tree, locate, node_size

HIDDEN_MARKER: Final = ord("_")
"""A node whose name starts with this byte is omitted from listings, and so from views."""


class Changes(msgspec.Struct, gc=False):
    """Holds what writes have replaced in one directory since the view was opened."""

    entries: dict[bytes, Node | Directory | None] = {}
    """Has the old entry of each name that was written, or None if the name is new."""
    node: Node | None = None
    """The directory's own old node, if its TTL has changed."""
    below: dict[bytes, Changes] = {}
    """Has the changes within the subdirectories."""


_NO_CHANGES: Final = Changes()


class ViewedDirectory(NamedTuple):
    """One directory of a view. It is valid until the next write."""

    directory: Directory
    changes: Changes

    @property
    def node(self) -> Node:
        return self.changes.node or self.directory.node

    def names(self) -> list[bytes]:
        """Returns the names of the children. Some may be hidden, or have None in `changes`."""
        children = self.directory.children
        names = list(children)
        names += [name for name in self.changes.entries if name not in children]
        return names

    def subdirectory(self, name: bytes) -> ViewedDirectory:
        child = self.changes.entries.get(name) or self.directory.children[name]
        assert isinstance(child, Directory)
        return ViewedDirectory(child, self.changes.below.get(name, _NO_CHANGES))


class DirectoryView:
    """Shows the directory at `names`, and its descendants if `recursive`, until it is closed."""

    def __init__(
        self, tree: Tree, names: list[bytes], retained: RetainedMemory, *, recursive: bool
    ) -> None:
        self.held_bytes = 0
        """The memory of the replaced entries, including those that other views hold too."""
        self._retained = retained
        self._held: list[object] = []
        self._source: Tree | Directory = tree
        """It becomes the directory itself once that has left the tree."""
        self._names = names
        self._recursive = recursive
        self._changes = Changes()
        tree.add_view(self)

    def top(self) -> ViewedDirectory:
        directory: Tree | Directory | Node = self._source
        if isinstance(directory, Tree):
            directory, _ = locate(directory.root, self._names)
        assert isinstance(directory, Directory)
        return ViewedDirectory(directory, self._changes)

    def close(self) -> None:
        self._leave_tree()
        self._retained.release(self._held)
        self._held.clear()

    def _leave_tree(self) -> None:
        if isinstance(self._source, Tree):
            self._source.remove_view(self)

    def detach(self) -> None:
        """Keeps the whole directory, which is about to leave the tree."""
        directory = self.top().directory
        self._leave_tree()
        self._source = directory
        self._hold(self._retained.size_of(directory), directory)

    def preserve(self, names: Sequence[bytes], *, is_ttl_change: bool) -> None:
        """Keeps what a write of the entry at `names` is about to replace.

        With `is_ttl_change`, the entry is a directory that only gets a new node.
        """
        depth = len(self._names)
        if len(names) > depth:
            if names[:depth] == self._names:
                self._preserve_below(names[depth:], is_ttl_change)
        elif not is_ttl_change and names == self._names[: len(names)]:
            self.detach()

    def _preserve_below(self, names: Sequence[bytes], is_ttl_change: bool) -> None:
        directory, changes = self.top()
        for depth, name in enumerate(names, 1):
            if name[0] == HIDDEN_MARKER or name in changes.entries:
                return
            child = directory.children.get(name)
            if not isinstance(child, Directory):
                # A missing name is the new key, or the first directory that is created for it.
                changes.entries[name] = child
                self._hold(node_size(name, child) if child else len(name) + NODE_BYTES, name, child)
                return
            if not self._recursive:
                changes.entries[name] = Directory(child.node, {}, child.epoch)
                self._hold(node_size(name, child.node), name, changes.entries[name])
                return
            if depth == len(names) and not is_ttl_change:
                changes.entries[name] = child
                self._hold(len(name) + self._retained.size_of(child), name, child)
                return
            if name not in changes.below:
                changes.below[name] = Changes()
                self._hold(node_size(name, child.node), name, changes.below[name])
            directory, changes = child, changes.below[name]
        changes.node = changes.node or directory.node

    def _hold(self, size: int, *objects: object) -> None:
        self.held_bytes += size
        self._held += objects
        self._retained.retain(objects)
