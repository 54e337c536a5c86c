"""Renders the response to a GET of a directory (v2 contract 5.6, 5.7).

A directory can be huge, so it is rendered in slices, between which the event loop can run.
Consecutive files are rendered in batches, which is twice as fast as one by one.
"""

from collections.abc import Generator, Iterator
from heapq import merge
from typing import Any, Final

from vard_http._gocompat.encoding import escape, escape_all, public_path
from vard_http._statemachine.v2.event import (
    Event,
    render_directory_end,
    render_directory_start,
    render_expiry,
    render_node,
)
from vard_http._statemachine.v2.tree import Directory

_HIDDEN_MARKER: Final = ord("_")
"""A node whose name starts with this byte is omitted from listings."""
_BEFORE_FIRST_CHILD: Final = b',"nodes":['
_BETWEEN_CHILDREN: Final = b","
_FILE_TEMPLATE: Final = b',{"key":"%b/%%b","value":"%%b"%%b,"modifiedIndex":%%d,"createdIndex":%%d}'
"""This is formatted twice: first with the directory's key, then with the fields of a file."""
_FIELDS_PER_FILE: Final = 5
"""A batch is a flat list with the name, value, expiry time and two indexes of each file."""
_FIELDS_PER_SLICE: Final = 512 * _FIELDS_PER_FILE
"""Limits both the size of a batch and the work in one slice."""
_DIRECTORY_COST: Final = 16
"""A directory counts as this many fields of work."""
_VALUE_BYTES_PER_SLICE: Final = 128 << 10
"""A slice also ends once its values have this size."""
_NAMES_PER_SORT: Final = 8 * 1024
"""Names are sorted in runs of this length. Merging the runs is no slower than one large sort."""


class Listing(Event, kw_only=True, gc=False):
    """The event for a GET of a directory.

    It refers to the live directory, so it must be rendered before the next write unless
    `Store.pin_reads` is called first.
    """

    directory: Directory
    recursive: bool
    ordered: bool

    def _render(self) -> bytes:
        body = bytearray()
        for _ in self.render_in_slices(body):
            pass
        return bytes(body)

    def render_in_slices(self, body: bytearray) -> Iterator[None]:
        """Appends the output of `to_json` to `body`, and yields every few milliseconds."""
        parts = [b'{"action":"get","node":']
        for _ in self._render_directory(escape(public_path(self.path)), parts):
            body += b"".join(parts)
            parts.clear()
            yield
        parts.append(b"}\n")
        body += b"".join(parts)

    def _render_directory(self, key: bytes, parts: list[bytes]) -> Iterator[None]:
        """Appends the directory's JSON to `parts`, and yields after each slice of work.

        The walk uses an explicit stack because keys may be nested beyond the recursion limit.
        """
        work = 0
        value_bytes = 0
        now = self.now
        ancestors: list[tuple[bytes, Directory, Iterator[bytes]]] = []
        directory = self.directory
        prefix = key
        names = yield from self._child_names(directory)
        parts.append(render_directory_start(key, directory.node, now))
        batch: list[bytes | int | None] = []
        separator = _BEFORE_FIRST_CHILD
        while True:
            children = directory.children
            for name in names:
                if name[0] == _HIDDEN_MARKER:
                    continue
                child = children[name]
                if not isinstance(child, Directory):
                    value = child.value or b""
                    batch += (name, value, child.expires, child.modified, child.created)
                    value_bytes += len(value)
                    if len(batch) == _FIELDS_PER_SLICE or value_bytes > _VALUE_BYTES_PER_SLICE:
                        value_bytes = 0
                        parts += (separator, _render_files(prefix, batch, now))
                        batch = []
                        separator = _BETWEEN_CHILDREN
                        yield
                    continue
                work += len(batch) + _DIRECTORY_COST
                if work > _FIELDS_PER_SLICE or value_bytes > _VALUE_BYTES_PER_SLICE:
                    work = 0
                    value_bytes = 0
                    yield
                # The batched files precede this child, so they must be written first.
                if batch:
                    parts += (separator, _render_files(prefix, batch, now))
                    batch = []
                    separator = _BETWEEN_CHILDREN
                key = b"%b/%b" % (prefix, escape(name))
                parts.append(separator)
                separator = _BETWEEN_CHILDREN
                if not self.recursive:
                    parts.append(render_node(key, child.node, now))
                else:
                    # Descend. The saved iterator resumes the parent after this child.
                    ancestors.append((prefix, directory, names))
                    directory = child
                    prefix = key
                    names = yield from self._child_names(child)
                    parts.append(render_directory_start(key, directory.node, now))
                    separator = _BEFORE_FIRST_CHILD
                    break
            else:
                # All children are done: close this directory and return to its parent.
                work += len(batch)
                if batch:
                    parts += (separator, _render_files(prefix, batch, now))
                    batch = []
                    separator = _BETWEEN_CHILDREN
                # A directory without visible children has no "nodes" array to close.
                if separator is _BETWEEN_CHILDREN:
                    parts.append(b"]")
                parts.append(render_directory_end(directory.node))
                if not ancestors:
                    return
                prefix, directory, names = ancestors.pop()
                separator = _BETWEEN_CHILDREN

    def _child_names(self, directory: Directory) -> Generator[None, None, Iterator[bytes]]:
        """Returns the names in listing order. It yields between the runs of a large sort."""
        children = directory.children
        if not self.ordered:
            return iter(children)
        if len(children) <= _NAMES_PER_SORT:
            return iter(sorted(children))
        names = list(children)
        runs = []
        for start in range(0, len(names), _NAMES_PER_SORT):
            runs.append(sorted(names[start : start + _NAMES_PER_SORT]))
            yield
        return merge(*runs)


def _render_files(prefix: bytes, batch: list[Any], now: int) -> bytes:
    """Renders a batch of files in one directory as `render_node` would, separated by commas."""
    step = _FIELDS_PER_FILE
    batch[0::step] = escape_all(batch[0::step])
    batch[1::step] = escape_all(batch[1::step])
    batch[2::step] = [render_expiry(each, now) if each else b"" for each in batch[2::step]]
    template = _FILE_TEMPLATE % prefix.replace(b"%", b"%%")
    # Each copy of the template starts with a comma; the first one is dropped.
    return (template * (len(batch) // step) % tuple(batch))[1:]
