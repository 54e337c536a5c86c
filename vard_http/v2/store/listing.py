"""The event of reading a directory (contract 5.6, 5.7)."""

from collections.abc import Generator, Iterator
from heapq import merge
from typing import Final, cast

from vard_http.gocompat.encoding import escape, is_plain, public_path
from vard_http.v2.store.event import (
    Event,
    render_directory_end,
    render_directory_start,
    render_node,
)
from vard_http.v2.store.tree import Directory

_HIDDEN: Final = ord("_")
_FIRST: Final = b',"nodes":['
_NEXT: Final = b","
_FILE: Final = b',{"key":"%b/%%b","value":"%%b","modifiedIndex":%%d,"createdIndex":%%d}'
_FULL: Final = 4 * 1024
"""Places of files that are rendered at once: one formatting of many is twice as fast as many."""
_PLACES_OF_NODE: Final = 16
"""What another node counts in a slice, which is of _FULL places, too."""
_RUN: Final = 8 * 1024
"""Names that are sorted at once. Merging such runs takes no longer than one sort of all."""


class Listing(Event, kw_only=True, gc=False):
    """A get of a directory.

    It holds the directory itself, so it must be rendered before the store is next written to, or
    after Store.hold.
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
        """Append to `body` what `to_json` gives, some milliseconds' work at a time."""
        parts = [b'{"action":"get","node":']
        for _ in self._render_directory(escape(public_path(self.path)), parts):
            body += b"".join(parts)
            parts.clear()
            yield
        parts.append(b"}\n")
        body += b"".join(parts)

    def _render_directory(self, key: bytes, parts: list[bytes]) -> Iterator[None]:
        """Append the directory; those it is nested in wait, half read, on a stack."""
        work = 0
        now = self.now
        waiting: list[tuple[bytes, Directory, Iterator[bytes]]] = []
        here, prefix, names = self.directory, key, (yield from self._names_in(self.directory))
        parts.append(render_directory_start(key, here.node, now))
        files: list[bytes | int | None] = []
        separator = _FIRST
        while True:
            children = here.children
            for name in names:
                if name[0] == _HIDDEN:
                    continue
                child = children[name]
                if not isinstance(child, Directory) and not child.expires:
                    files += (name, child.value, child.modified, child.created)
                    if len(files) == _FULL:
                        parts += (separator, _render_files(prefix, files))
                        files, separator = [], _NEXT
                        yield
                    continue
                work += len(files) + _PLACES_OF_NODE
                if work > _FULL:
                    work = 0
                    yield
                if files:
                    parts += (separator, _render_files(prefix, files))
                    files, separator = [], _NEXT
                key = b"%b/%b" % (prefix, escape(name))
                parts.append(separator)
                separator = _NEXT
                if not isinstance(child, Directory):
                    parts.append(render_node(key, child, now))
                elif not self.recursive:
                    parts.append(render_node(key, child.node, now))
                else:
                    waiting.append((prefix, here, names))
                    here, prefix, names = child, key, (yield from self._names_in(child))
                    parts.append(render_directory_start(key, here.node, now))
                    separator = _FIRST
                    break
            else:
                work += len(files)
                if files:
                    parts += (separator, _render_files(prefix, files))
                    files, separator = [], _NEXT
                if separator is _NEXT:
                    parts.append(b"]")
                parts.append(render_directory_end(here.node))
                if not waiting:
                    return
                prefix, here, names = waiting.pop()
                separator = _NEXT

    def _names_in(self, directory: Directory) -> Generator[None, None, Iterator[bytes]]:
        children = directory.children
        if not self.ordered:
            return iter(children)
        if len(children) <= _RUN:
            return iter(sorted(children))
        names, runs = list(children), []
        for start in range(0, len(names), _RUN):
            runs.append(sorted(names[start : start + _RUN]))
            yield
        return merge(*runs)


def _render_files(prefix: bytes, files: list[bytes | int | None]) -> bytes:
    """What `render_node` makes of files in one directory, and commas between them.

    `files` has four places for each: name, value, modifiedIndex, createdIndex.
    """
    for place in (0, 1):
        texts = cast(list[bytes], files[place::4])
        if not is_plain(b"".join(texts)):
            files[place::4] = map(escape, texts)
    form = _FILE % prefix.replace(b"%", b"%%")
    return (form * (len(files) // 4) % tuple(files))[1:]
