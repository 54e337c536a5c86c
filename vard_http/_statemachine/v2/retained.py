"""Measures the memory that views keep alive, and counts what several of them share only once."""

from collections.abc import Callable, Sequence
from typing import Final

from vard_http._statemachine.v2.tree import NODE_BYTES, Directory, Node, node_size, size_of

_REFERENCE_BYTES: Final = 48
"""Each view takes this much for each object that it refers to."""

_NAME_BYTES: Final = 128
"""A name and its count of references take this much beside the name's length."""


class RetainedMemory:
    """Counts the references to objects that have left the tree, and sums up their sizes.

    A directory refers to its subdirectories, so views of nested directories share their common
    part. An object must stay alive and unchanged from `retain` until `release`.
    """

    def __init__(self, on_change: Callable[[int], object] = lambda _size: None) -> None:
        """`on_change` gets each new size. It is called from within writes, and must not raise."""
        self.size = 0
        self._on_change = on_change
        self._references: dict[int, int] = {}
        """Has the number of references to each object, by its `id`."""
        self._directory_sizes: dict[int, int] = {}

    def size_of(self, directory: Directory) -> int:
        """Returns the size of a directory that is about to be retained, with its descendants.

        Each view of it asks, but measuring takes a walk through all of it.
        """
        if id(directory) not in self._directory_sizes:
            self._directory_sizes[id(directory)] = size_of(directory)
        return self._directory_sizes[id(directory)]

    def retain(self, objects: Sequence[object]) -> None:
        self._count(objects, 1)

    def release(self, objects: Sequence[object]) -> None:
        self._count(objects, -1)

    def _count(self, objects: Sequence[object], step: int) -> None:
        if not objects:
            return
        self.size += step * len(objects) * _REFERENCE_BYTES
        pending = list(objects)
        while pending:
            each = pending.pop()
            before = self._references.pop(id(each), 0)
            if after := before + step:
                self._references[id(each)] = after
            else:
                self._directory_sizes.pop(id(each), None)
            if not (before and after):
                size, subdirectories = _measure(each)
                self.size += step * size
                pending += subdirectories
        self._on_change(self.size)


def _measure(retained: object) -> tuple[int, Sequence[Directory]]:
    """Returns the size of an object without its subdirectories, and those subdirectories."""
    match retained:
        case bytes():
            return len(retained) + _NAME_BYTES, ()
        case Node():
            return node_size(b"", retained), ()
        case Directory(children=children):
            size = NODE_BYTES + sum(map(len, children))
            subdirectories = []
            for child in children.values():
                if isinstance(child, Directory):
                    subdirectories.append(child)
                else:
                    size += NODE_BYTES + len(child.value or b"")
            return size, subdirectories
        case _:
            return NODE_BYTES, ()
