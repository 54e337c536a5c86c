"""Serves GET /vard/backup?v2-subtree=KEY, which streams the v2 nodes at and below a key."""

import asyncio
from collections.abc import Generator, Iterable, Iterator
from functools import partial
from heapq import merge
from itertools import batched
from typing import Final

from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._backup import subtree
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._replica import await_callback
from vard_http._statemachine.members import V2_DATA_SETTING_PATH
from vard_http._statemachine.v2 import Directory, Node, StoreError
from vard_http._statemachine.v2.tree import NODE_BYTES, find, walk

_NODES_PER_SLICE: Final = 2000
"""This many nodes are searched before yielding to the event loop."""

_NAMES_PER_SORT: Final = 8 * 1024
"""A directory's names are sorted in runs of this length, between which the event loop runs."""

_SORTING_BYTES_PER_NODE: Final = 16
"""The runs hold no copies of names, but one reference to each, and two to a subdirectory's."""


def sorting_bytes(store_bytes: int) -> int:
    """Returns the most memory that `sorted_rows` holds for the nodes of a store of this size."""
    return store_bytes // NODE_BYTES * _SORTING_BYTES_PER_NODE


async def subtree_parts(
    service: Service, request: Request, top: bytes
) -> tuple[Iterator[bytes], int] | Response:
    """Returns the parts of the response and their etcd index, or a rejection.

    A client other than root needs the permission to read all of the directory. The name of a hidden
    node can be a secret, so such a client gets only a subtree that has none.
    """
    if service.replica.store.peek(V2_DATA_SETTING_PATH) is not None:
        return message_response(409, "--v2-data keeps v2's keys in v3's store")
    top = top.rstrip(b"/")
    not_root = await require_administrator(service.v2_api, request, even_with_auth_off=True)
    if not_root is not None and not await _may_read(service, request, top + b"/"):
        return not_root
    store = service.replica.store.freeze()
    found = find(store.root, KEYS_PREFIX + top)
    if not_root is not None and await _has_hidden_nodes(found):
        return message_response(403, subtree.HAS_HIDDEN_NODES)
    return subtree.encode(sorted_rows(found, top), store.index), store.index


def sorted_rows(top: Node | Directory | None, path: bytes) -> Iterator[subtree.Row | None]:
    """Yields the nodes of `walk` in the order of their paths, and None after each long sort."""
    if top is not None and path:
        yield _row(path, top)
    if not isinstance(top, Directory):
        return
    prefix = path + b"/"
    # A prefix for each level would take the square of a path's length.
    stack = [(len(prefix), top, (yield from _sorted_names(top)))]
    while stack:
        length, directory, names = stack[-1]
        prefix = prefix[:length]
        for name in names:
            child = directory.children[name.removesuffix(b"/")]
            if isinstance(child, Directory) and name.endswith(b"/"):
                prefix += name
                stack.append((len(prefix), child, (yield from _sorted_names(child))))
                break
            yield _row(prefix + name, child)
        else:
            stack.pop()


def _sorted_names(directory: Directory) -> Generator[None, None, Iterator[bytes]]:
    """Returns the names in a directory, and for the content of each subdirectory `NAME/`.

    A subdirectory is not always next to its content: /a-b sorts between /a and /a/b.
    """
    runs: list[Iterable[bytes]] = []
    for children in batched(directory.children.items(), _NAMES_PER_SORT, strict=False):
        if runs:
            yield None
        runs.append(sorted([name for name, _ in children]))
        if directories := [name for name, child in children if isinstance(child, Directory)]:
            runs.append(map(_with_slash, sorted(directories, key=_with_slash)))
    return iter(merge(*runs))


def _with_slash(name: bytes) -> bytes:
    return name + b"/"


def _row(path: bytes, found: Node | Directory) -> subtree.Row:
    node = found.node if isinstance(found, Directory) else found
    return path, node.value, node.modified, node.expires


async def _may_read(service: Service, request: Request, directory: bytes) -> bool:
    """Returns whether a recursive GET of the directory would be served."""
    if not service.v2:
        return False
    authorizer = service.v2_api.authorizer
    if not authorizer.is_required:
        return True
    authorize = partial(authorizer.authorize, b"GET", directory, recursive=True)
    try:
        client = await await_callback(
            lambda callback: authorize(credentials=request.credentials, on_decision=callback)
        )
    except StoreError:  # Too many password checks are queued.
        return False
    return client is not None


async def _has_hidden_nodes(top: Node | Directory | None) -> bool:
    for nodes in batched(walk(top, b""), _NODES_PER_SLICE, strict=False):
        if any(b"/_" in path for path, _ in nodes):
            return True
        await asyncio.sleep(0)
    return False
