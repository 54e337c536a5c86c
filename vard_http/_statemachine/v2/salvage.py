"""Rebuilds a v2 store's content from a snapshot that lacks some of its chunks."""

from collections.abc import Iterable

from vard_http._statemachine.v2.snapshot import StoreSnapshot, decode_loose_chunk
from vard_http._statemachine.v2.stats import Stats
from vard_http._statemachine.v2.tree import Directory, Node


def salvage_store_snapshot(chunks: Iterable[bytes]) -> StoreSnapshot:
    """Returns the nodes of intact chunks, without the recent events and vard's sessions.

    A snapshot records only the name and the depth of a node. After a missing chunk the parents are
    therefore unknown, and each becomes a numbered directory below /lost+found.
    """
    root = _empty_directory()
    # "0" holds the members, and "1" the keys of clients.
    root.children.update({b"0": _empty_directory(), b"1": _empty_directory()})
    lost = _empty_directory()
    parents = {1: root}
    index = 0
    expected = 0
    for number, store_index, entries in map(decode_loose_chunk, chunks):
        if number != expected:
            parents = {1: root}
        expected = number + 1
        index = max(index, store_index)
        for depth, name, value, modified, created, expires in entries:
            if depth == 0:
                continue
            index = max(index, modified)
            if depth not in parents:
                parents[depth] = _empty_directory()
                lost.children[b"%d" % len(lost.children)] = parents[depth]
            node = Node(value, modified, created, expires)
            if value is None:
                parents[depth + 1] = Directory(node, {}, 0)
            parents[depth].children[name] = parents[depth + 1] if value is None else node
    keys = root.children[b"1"]
    if lost.children and isinstance(keys, Directory):
        name = b"lost+found"
        while name in keys.children:
            name += b"+"
        keys.children[name] = lost
    return StoreSnapshot(index, Stats(), [], root)


def _empty_directory() -> Directory:
    return Directory(Node(None, 0, 0, 0), {}, 0)
