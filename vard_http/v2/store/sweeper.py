"""What was below removed directories, taken apart a little at a time.

To remove a directory is one short step, however much is in it: the tree lets go of it. The rest can
wait, but not for ever: until `sweep` has come to a node, its bytes count in the tree's size, its
memory is taken, and its expiry time stands in the index. So the index may have times of nodes that
are gone, or others by now: what is in the tree decides.
"""

from vard_http.v2.store.tree import Directory, Node, Tree, expiry, node_size
from vard_http.v2.store.ttl import TTLIndex


class DirectorySweeper:
    """The directories that `wait`, each with its path and the tree's epoch when it was removed.

    The last one taken from them is open as far as `levels` say: names, and children still there.
    """

    def __init__(self, tree: Tree, ttl: TTLIndex) -> None:
        self._tree = tree
        self._ttl = ttl
        self._waiting: list[tuple[bytes, Directory, int]] = []
        self._levels: list[tuple[bytes, dict[bytes, Node | Directory]]] = []
        self._epoch = 0

    def add(self, path: bytes, directory: Directory, *, shared: bool = False) -> None:
        """Have `directory`, which was at `path` until now, taken apart; it `shared` for others."""
        if directory.children:
            self._waiting.append((path, directory, -1 if shared else self._tree.epoch))

    def sweep(self, count: int) -> bool:
        """Take the next `count` nodes apart; whether there are more."""
        levels = self._levels
        while levels or self._waiting:
            if not count:
                return True
            if not levels:
                path, directory, self._epoch = self._waiting.pop()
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
                if not expiry(self._tree.root, path):
                    self._ttl.discard(path)
            if isinstance(child, Directory):
                self._open(name, child)
        return False

    def _open(self, name: bytes, directory: Directory) -> None:
        """What was older than the epoch may be a frozen tree's, too, and stays as it is."""
        own, children = directory.epoch == self._epoch, directory.children
        self._levels.append((name, children if own else children.copy()))
