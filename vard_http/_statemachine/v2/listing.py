"""Renders the response to a GET of a directory (v2 contract 5.6, 5.7).

A directory can be huge, so it is rendered in slices, between which the event loop can run.
Consecutive files are rendered in batches, which is twice as fast as one by one.
"""

from collections.abc import Iterator
from contextlib import closing
from heapq import merge
from typing import Any, Final

import msgspec

from vard_http._gocompat.encoding import escape, escape_all, public_path
from vard_http._statemachine.v2.event import (
    Event,
    render_directory_end,
    render_directory_start,
    render_expiry,
    render_node,
)
from vard_http._statemachine.v2.retained import RetainedMemory
from vard_http._statemachine.v2.tree import Directory, Node, Tree, split
from vard_http._statemachine.v2.view import HIDDEN_MARKER, DirectoryView, ViewedDirectory

_BEFORE_FIRST_CHILD: Final = b',"nodes":['
_BETWEEN_CHILDREN: Final = b","
_FILE_TEMPLATE: Final = b',{"key":"%b/%%b","value":"%%b"%%b,"modifiedIndex":%%d,"createdIndex":%%d}'
"""This is formatted twice: first with the directory's key, then with the fields of a file."""
_FIELDS_PER_FILE: Final = 5
"""A batch is a flat list with the name, value, expiry time and two indexes of each file."""
_FILES_PER_SLICE: Final = 512
"""A slice does as much work as this many small files take."""
_BYTES_PER_FILE: Final = 256
"""Each this many bytes of keys and values count as one more file."""
_FILES_PER_DIRECTORY: Final = 4
_NAMES_PER_SORT: Final = 8 * 1024
"""Names are sorted in runs of this length. Merging the runs is no slower than one large sort."""
_NAME_REFERENCE_BYTES: Final = 8


class Listing(Event, kw_only=True, gc=False):
    """The event for a GET of a directory.

    It refers to the live tree, so it must be rendered, or get its renderer, before the next write.
    """

    tree: Tree
    directory: Directory
    recursive: bool
    ordered: bool

    @property
    def version(self) -> object:
        """Returns an object that stays the same for as long as the directory's content does."""
        return self.tree.version_of(self.directory)

    def to_json(self) -> bytes:
        parts = []
        with closing(ListingRenderer(self)) as renderer:
            while not renderer.is_complete:
                parts.append(renderer.render_slice())
        return b"".join(parts)


class _OpenDirectory(msgspec.Struct):
    """Holds the position in a directory whose JSON has begun. It refers to no part of the tree."""

    name: bytes
    key: bytes
    node: Node
    held_bytes: int
    names: Iterator[bytes]
    """Yields the remaining children, once nothing is `unsorted`."""
    unsorted: list[bytes]
    sorted_runs: list[list[bytes]] = []
    separator: bytes = _BEFORE_FIRST_CHILD

    def sort_run(self) -> None:
        self.sorted_runs.append(sorted(self.unsorted[-_NAMES_PER_SORT:]))
        del self.unsorted[-_NAMES_PER_SORT:]
        if not self.unsorted:
            self.names = merge(*self.sorted_runs)


class ListingRenderer:
    """Renders a listing as of its own moment, whatever is written between the slices.

    It must be closed, because each write has to consider its view until then. The walk uses an
    explicit stack, because keys may be nested beyond the recursion limit.
    """

    def __init__(self, listing: Listing, retained: RetainedMemory | None = None) -> None:
        """`retained` measures the replaced keys, together with those of other listings."""
        self.view = DirectoryView(
            listing.tree,
            split(listing.path),
            retained or RetainedMemory(),
            recursive=listing.recursive,
        )
        self.now = listing.now
        """Each `ttl` is relative to this time. It may be changed until `has_ttl`."""
        self.has_ttl = False
        self.position_bytes = 0
        """The memory of the names in the directories that have begun and not ended."""
        self._recursive = listing.recursive
        self._ordered = listing.ordered
        self._parts = [b'{"action":"get","node":']
        self._open: list[_OpenDirectory] = []
        self._begin_directory(b"", escape(public_path(listing.path)), self.view.top())

    @property
    def is_complete(self) -> bool:
        return not self._open

    def close(self) -> None:
        self.view.close()

    def render_slice(self) -> bytes:
        """Returns the next part of the JSON, which is empty while names are being sorted."""
        viewed = [self.view.top()]
        for directory in self._open[1:]:
            viewed.append(viewed[-1].subdirectory(directory.name))
        work = 0
        while self._open and work < _FILES_PER_SLICE:
            current = self._open[-1]
            if current.unsorted:
                current.sort_run()
                break
            work, name = self._render_files(current, viewed[-1], work)
            if name is not None:
                child = viewed[-1].subdirectory(name)
                key = b"%b/%b" % (current.key, escape(name))
                work += _FILES_PER_DIRECTORY + len(key) // _BYTES_PER_FILE
                self._begin_child(current)
                if self._recursive:
                    work += len(child.directory.children) // _FILES_PER_DIRECTORY
                    self._begin_directory(name, key, child)
                    viewed.append(child)
                else:
                    self.has_ttl |= bool(child.node.expires)
                    self._parts.append(render_node(key, child.node, self.now))
            elif work < _FILES_PER_SLICE:
                self._end_directory()
                viewed.pop()
        part = b"".join(self._parts)
        self._parts.clear()
        return part

    def _render_files(
        self, current: _OpenDirectory, viewed: ViewedDirectory, work: int
    ) -> tuple[int, bytes | None]:
        """Renders files up to the next subdirectory, the slice's end or the directory's end.

        Returns the slice's `work` so far, and the name of the subdirectory if there is one.
        """
        children = viewed.directory.children
        replaced = viewed.changes.entries
        key_bytes = len(current.key) + _BYTES_PER_FILE
        batch: list[Any] = []
        subdirectory = None
        for name in current.names:
            if name[0] == HIDDEN_MARKER:
                child = None
            else:
                child = replaced[name] if name in replaced else children[name]
            if type(child) is Node:
                value = child.value or b""
                batch += (name, value, child.expires, child.modified, child.created)
                work += (key_bytes + len(name) + len(value)) // _BYTES_PER_FILE
            elif child is None:
                work += 1
            else:
                subdirectory = name
                break
            if work >= _FILES_PER_SLICE:
                break
        if batch:
            self.has_ttl |= any(batch[2::_FIELDS_PER_FILE])
            self._begin_child(current)
            self._parts.append(_render_batch(current.key, batch, self.now))
        return work, subdirectory

    def _begin_child(self, parent: _OpenDirectory) -> None:
        self._parts.append(parent.separator)
        parent.separator = _BETWEEN_CHILDREN

    def _begin_directory(self, name: bytes, key: bytes, viewed: ViewedDirectory) -> None:
        names = viewed.names()
        size = len(key) + len(names) * _NAME_REFERENCE_BYTES
        node = viewed.node
        if self._ordered and len(names) > _NAMES_PER_SORT:
            self._open.append(_OpenDirectory(name, key, node, size, iter(()), names))
        else:
            if self._ordered:
                names.sort()
            self._open.append(_OpenDirectory(name, key, node, size, iter(names), []))
        self.position_bytes += size
        self.has_ttl |= bool(node.expires)
        self._parts.append(render_directory_start(key, node, self.now))

    def _end_directory(self) -> None:
        directory = self._open.pop()
        self.position_bytes -= directory.held_bytes
        # A directory without visible children has no "nodes" array to close.
        if directory.separator is _BETWEEN_CHILDREN:
            self._parts.append(b"]")
        self._parts.append(render_directory_end(directory.node))
        if not self._open:
            self._parts.append(b"}\n")


def _render_batch(prefix: bytes, batch: list[Any], now: int) -> bytes:
    """Renders a batch of files in one directory as `render_node` would, separated by commas."""
    step = _FIELDS_PER_FILE
    batch[0::step] = escape_all(batch[0::step])
    batch[1::step] = escape_all(batch[1::step])
    batch[2::step] = [render_expiry(each, now) if each else b"" for each in batch[2::step]]
    template = _FILE_TEMPLATE % prefix.replace(b"%", b"%%")
    # Each copy of the template starts with a comma; the first one is dropped.
    return (template * (len(batch) // step) % tuple(batch))[1:]
