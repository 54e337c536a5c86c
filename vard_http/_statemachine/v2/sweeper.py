"""Frees the descendants of deleted directories in small steps.

Deleting a directory only unlinks it from the tree, which is fast regardless of its size. Until
`sweep` reaches a descendant, that node still uses memory, counts toward the tree's size and has its
entry in the TTL index. The index may therefore list paths that were deleted or reused since, so its
users must check the tree.
"""

from vard_http._statemachine.v2.tree import Directory, Node, Tree, expiry, node_size
from vard_http._statemachine.v2.ttl import TTLIndex

_NO_EPOCH = -1
"""No directory has this epoch, so a subtree that is queued with it is never modified."""


class DirectorySweeper:
    """Queues deleted directories and releases their nodes incrementally."""

    def __init__(self, tree: Tree, ttl: TTLIndex) -> None:
        self._tree = tree
        self._ttl = ttl
        self._queue: list[tuple[bytes, Directory, int]] = []
        """Each entry has the path, the deleted directory and the epoch of its deletion."""
        self._levels: list[tuple[bytes, dict[bytes, Node | Directory]]] = []
        """This stack has the name and the remaining children of each directory being swept."""
        self._epoch = 0

    def add(self, path: bytes, directory: Directory, *, shared: bool = False) -> None:
        """Queues a directory that was deleted from `path`. A `shared` one is not modified."""
        if directory.children:
            self._queue.append((path, directory, _NO_EPOCH if shared else self._tree.epoch))

    def sweep(self, count: int) -> bool:
        """Releases up to `count` nodes and returns whether any remain."""
        levels = self._levels
        while levels or self._queue:
            if not count:
                return True
            if not levels:
                path, directory, self._epoch = self._queue.pop()
                self._open(path, directory)
            children = levels[-1][1]
            if not children:
                levels.pop()
                continue
            count -= 1
            name, child = children.popitem()
            node = child.node if isinstance(child, Directory) else child
            self._tree.size -= node_size(name, node)
            if node.expires:
                path = b"/".join([*(above for above, _ in levels), name])
                # A new node with its own TTL may have been created at the same path.
                if not expiry(self._tree.root, path):
                    self._ttl.discard(path)
            if isinstance(child, Directory):
                self._open(name, child)
        return False

    def _open(self, name: bytes, directory: Directory) -> None:
        """Starts sweeping a directory. One from an older epoch may belong to a snapshot too."""
        children = directory.children
        if directory.epoch != self._epoch:
            children = children.copy()
        self._levels.append((name, children))
