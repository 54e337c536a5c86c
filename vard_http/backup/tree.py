"""The nodes of a subtree by their paths."""

import posixpath
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from vard_http.client import Client, KeyNotFound, Node

REPLACEMENT_CHARACTER: Final = "\ufffd".encode()


class TreeEntry(msgspec.Struct, frozen=True):
    """A key with its value, or a directory, whose `value` is None.

    `ttl` is in seconds, None without one; `modified` is the modifiedIndex, 0 if not from a cluster.
    """

    value: bytes | None
    ttl: int | None = None
    modified: int = 0

    @property
    def is_directory(self) -> bool:
        return self.value is None


Tree = dict[bytes, TreeEntry]
"""Entries by their paths, such as b"/app/port". The root, which is always there, is not in it."""


def read_listing(client: Client, key: bytes, hidden: Iterable[bytes]) -> tuple[Tree, int]:
    """What the server lists at `key` and below it, and its etcd index (quorum reads).

    It does not list hidden nodes: those of `hidden` are asked for one by one, and passed over if
    they are not there. Raises what the client raises.
    """
    result = client.get(text_of(key), recursive=True, quorum=True)
    tree = tree_of(result.node)
    for path in hidden:
        with suppress(KeyNotFound):
            tree |= tree_of(client.get(text_of(path), recursive=True, quorum=True).node)
    return tree, result.etcd_index


def tree_of(top: Node) -> Tree:
    """The tree that an answer shows, without what is due to expire."""
    tree: Tree = {}
    waiting = [top]
    while waiting:
        node = waiting.pop()
        if node.expiration is not None and (node.ttl or 0) <= 0:
            continue
        if node.key != "/":
            value = None if node.dir else (node.value or "").encode()
            tree[node.key.encode()] = TreeEntry(value, node.ttl, node.modified_index)
        waiting.extend(node.nodes)
    return tree


def possibly_mangled_paths(tree: Tree) -> list[bytes]:
    """The paths of a listing that may hold other bytes: U+FFFD is shown for what is not UTF-8."""
    return [
        path
        for path, entry in tree.items()
        if REPLACEMENT_CHARACTER in path or REPLACEMENT_CHARACTER in (entry.value or b"")
    ]


def clean_path(path: bytes) -> bytes:
    """The path as a server understands it: with a leading slash and without a trailing one."""
    return posixpath.normpath(b"/" + path.lstrip(b"/"))


def path_of(key: str) -> bytes:
    """The path of a key as users write it; bytes that are not UTF-8 are surrogates in it."""
    return clean_path(key.encode(errors="surrogateescape"))


def text_of(path: bytes) -> str:
    """The other way round: a path, or a value, as the client takes it."""
    return path.decode(errors="surrogateescape")


def is_within(path: bytes, top: bytes) -> bool:
    """Whether `path` is `top` or below it."""
    return path == top or path.startswith(top.rstrip(b"/") + b"/")


def parents(path: bytes) -> Iterator[bytes]:
    """The directories above a path, the nearest first, without the root."""
    while path := path.rpartition(b"/")[0]:
        yield path


def move_subtree(tree: Tree, top: bytes, to: bytes) -> Tree:
    """The tree with `to` in the place of `top` in each path.

    Where `to` is the root there is no place for the node at `top`: it is left out.
    """
    prefix, cut = to.rstrip(b"/"), len(top.rstrip(b"/"))
    paths = ((prefix + path[cut:], entry) for path, entry in tree.items())
    return {path: entry for path, entry in paths if path}


def hidden_roots(tree: Tree) -> list[bytes]:
    """The hidden nodes of a tree, and what is hidden within them: what no listing shows unasked."""
    paths = {each for path in tree for each in (path, *parents(path))}
    return sorted(path for path in paths if posixpath.basename(path).startswith(b"_"))


def printable_path(path: bytes) -> str:
    """A path for messages: on one line, whatever bytes it holds."""
    text = path.decode(errors="backslashreplace")
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def summarize_paths(paths: Sequence[bytes]) -> str:
    """The first of them, for messages."""
    return ", ".join(map(printable_path, paths[:10])) + (", ..." if len(paths) > 10 else "")


def pluralize(number: int, one: str, many: str) -> str:
    return f"{number} {one if number == 1 else many}"
