"""Represents a v2 subtree as a flat dict of paths, and has helpers for those paths."""

import posixpath
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from vard_http.client.errors import KeyNotFound

if TYPE_CHECKING:  # The server imports this module, and starts sooner without the client.
    from vard_http.client import Client, Node

REPLACEMENT_CHARACTER: Final = "\ufffd".encode()


class TreeEntry(NamedTuple):
    """Holds a key with its value, or a directory, whose `value` is None.

    `ttl` is in seconds, or None. `modified` is the modifiedIndex, or 0 if the entry comes from a
    file.
    """

    value: bytes | None
    ttl: int | None = None
    modified: int = 0

    @property
    def is_directory(self) -> bool:
        return self.value is None


Tree = dict[bytes, TreeEntry]
"""A Tree maps paths such as b"/app/port" to entries. The root always exists and is omitted."""


def read_listing(client: Client, key: bytes, hidden: Iterable[bytes]) -> tuple[Tree, int]:
    """Returns the subtree at `key` and the etcd index, using quorum reads. Raises ClientError.

    Servers do not list hidden nodes, so each path in `hidden` is read separately, and is skipped if
    it does not exist.
    """
    result = client.get(text_of(key), recursive=True, quorum=True)
    return tree_of(result.node) | read_hidden(client, hidden), result.etcd_index


def read_hidden(client: Client, hidden: Iterable[bytes]) -> Tree:
    """Returns the subtrees of those paths in `hidden` that exist. Raises ClientError."""
    tree: Tree = {}
    for path in hidden:
        with suppress(KeyNotFound):
            tree |= tree_of(client.get(text_of(path), recursive=True, quorum=True).node)
    return tree


def tree_of(top: Node) -> Tree:
    """Flattens the nodes of a response into a Tree, omitting those whose TTL has run out."""
    tree: Tree = {}
    stack = [top]
    while stack:
        node = stack.pop()
        if node.expiration is not None and (node.ttl or 0) <= 0:
            continue
        if node.key != "/":
            value = None if node.dir else (node.value or "").encode()
            tree[node.key.encode()] = TreeEntry(value, node.ttl, node.modified_index)
        stack.extend(node.nodes)
    return tree


def possibly_mangled_paths(tree: Tree) -> list[bytes]:
    """Returns the paths whose name or value has U+FFFD, which etcd shows for invalid UTF-8."""
    return [
        path
        for path, entry in tree.items()
        if REPLACEMENT_CHARACTER in path or REPLACEMENT_CHARACTER in (entry.value or b"")
    ]


def clean_path(path: bytes) -> bytes:
    """Normalizes a path as the server does, with a leading slash and no trailing one."""
    return posixpath.normpath(b"/" + path.lstrip(b"/"))


def path_of(key: str) -> bytes:
    """Converts a key from the command line to a clean path. Surrogates become their bytes."""
    return clean_path(key.encode(errors="surrogateescape"))


def text_of(path: bytes) -> str:
    """Converts a path or value to the string that the client takes, with surrogates if needed."""
    return path.decode(errors="surrogateescape")


def is_within(path: bytes, top: bytes) -> bool:
    """Returns whether `path` is `top` or below it."""
    return path == top or path.startswith(top.rstrip(b"/") + b"/")


def parents(path: bytes) -> Iterator[bytes]:
    """Yields the directories above a path, nearest first, without the root."""
    while path := path.rpartition(b"/")[0]:
        yield path


def move_subtree(tree: Tree, top: bytes, to: bytes) -> Tree:
    """Returns the tree with the prefix `top` replaced by `to` in every path.

    If `to` is the root, the node at `top` itself is omitted.
    """
    prefix = to.rstrip(b"/")
    cut = len(top.rstrip(b"/"))
    paths = ((prefix + path[cut:], entry) for path, entry in tree.items())
    return {path: entry for path, entry in paths if path}


def hidden_roots(tree: Iterable[bytes]) -> list[bytes]:
    """Returns the nodes whose name begins with "_", which a listing of their parent would omit."""
    paths = {each for path in tree for each in (path, *parents(path))}
    return sorted(path for path in paths if posixpath.basename(path).startswith(b"_"))
