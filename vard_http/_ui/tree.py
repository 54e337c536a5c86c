"""Implements GET /ui/tree and /ui/search, which page through large directories.

Both work in short steps (slices) and yield to the event loop between them.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._api.v2.form import Form
from vard_http._monitoring.reports.search import matcher
from vard_http._monitoring.reports.v2_access import ReadAccess, read_access_for, store_path
from vard_http._replica import ReplicaError
from vard_http._statemachine.v2 import Directory, Node, StoreError, errors
from vard_http._statemachine.v2.tree import size_of
from vard_http._ui.access import key_of, turn_for_long_response, uncached_json
from vard_http._ui.nodes import NodeFormat, requested_format
from vard_http._util import clocks

VALUE_PREVIEW_BYTES: Final = 160
"""A listing truncates values to this length. A request for the key itself gets all."""

DEFAULT_LIMIT: Final = 200
MAX_LIMIT: Final = 25_000
NODES_PER_SLICE: Final = 250
"""This many nodes are searched or rendered before yielding to the event loop."""

NAMES_PER_SLICE: Final = 10_000
"""This many names are compared before yielding to the event loop."""

SEARCH_TIMEOUT_SECONDS: Final = 5.0
_QUORUM_TIMEOUT_SECONDS: Final = 5.0

_SUBTREE_DIVISOR: Final = 2
"""A subtree may have this part of the clients' budget, so that its JSON in base64 still fits."""

_HIDDEN_MARKER: Final = ord("_")
"""A v2 node whose name starts with this byte is hidden."""

type _PathAndNode = tuple[bytes, Node | Directory]


async def tree(service: Service, request: Request) -> Response:
    """Returns a directory's children by name, at most `limit` of those after the name `after`.

    `node` is the directory itself. Hidden children are omitted but included in `count`. Values are
    truncated, and `bytes` gives their full length.

    With `base64`, a key that is no directory is returned as `node`, with its whole value. `quorum`
    then makes the read linearizable, and `recursive` returns the whole subtree. With `readable`,
    that has only what the client may read, instead of being refused.
    """
    form = Form(b"", request.query)
    node_format = requested_format(form, VALUE_PREVIEW_BYTES)
    recursive = node_format.is_base64 and b"recursive" in form.values
    if node_format.is_base64 and b"quorum" in form.values:
        try:
            async with asyncio.timeout(_QUORUM_TIMEOUT_SECONDS):
                await service.replica.requests.read_barrier()
        except TimeoutError, ReplicaError:
            return message_response(503, "This member has no contact with a quorum")
    if not recursive and _parse_limit(form) <= DEFAULT_LIMIT:
        return await _read_tree(service, request, form, recursive=False)
    async with turn_for_long_response(service, request):
        return await _read_tree(service, request, form, recursive=recursive)


async def _read_tree(
    service: Service, request: Request, form: Form, *, recursive: bool
) -> Response:
    key = key_of(request)
    node_format = requested_format(form, VALUE_PREVIEW_BYTES)
    access = await read_access_for(service, request, key, recursive=recursive)
    if isinstance(access, Response):
        return access
    found = service.v2_api.store.peek(store_path(key))
    if node_format.is_base64 and found is not None and (recursive or isinstance(found, Node)):
        may_read_all = access.can_see(key, directory=False) and (
            access.unrestricted or isinstance(found, Node)
        )
        if not (may_read_all or (b"readable" in form.values and isinstance(found, Directory))):
            return service.v2_api.unauthorized()
        return await _subtree(service, request, (key, found), access)
    if not isinstance(found, Directory):
        code = errors.KEY_NOT_FOUND if found is None else errors.NOT_A_DIRECTORY
        return service.v2_api.error_response(StoreError(code, key, service.v2_api.store.index))
    limit = _parse_limit(form)
    parent_path = key.rstrip(b"/")
    children = found.children

    def is_visible(name: bytes) -> bool:
        if access.unrestricted or name[0] == _HIDDEN_MARKER:
            return name[0] != _HIDDEN_MARKER
        directory = isinstance(children.get(name), Directory)
        return access.can_see(b"%b/%b" % (parent_path, name), directory=directory)

    names = await _first_names(
        list(children), form.values.get(b"after", b""), limit + 1, is_visible
    )
    # A child may have been deleted while the names were sorted.
    page = [
        (b"%b/%b" % (parent_path, name), children[name])
        for name in names[:limit]
        if name in children
    ]
    nodes = await _render_entries(page, access, node_format)
    node = _render_entry(key, found, clocks.time_ns(), access, node_format)
    count = len(children) if access.unrestricted else len(nodes)
    index = service.v2_api.store.index
    more = len(names) > limit
    body = {"index": index, "node": node, "count": count, "more": more, "nodes": nodes}
    return uncached_json(body | node_format.marker)


async def _subtree(
    service: Service, request: Request, top: _PathAndNode, access: ReadAccess
) -> Response:
    """Returns `top` as `node`, and its descendants at the same index as `nodes`, parents first.

    The name of a hidden node can be a secret, so only a client that may take a backup gets those
    nodes. For others, `complete` is false if any is omitted. `writable` says whether the client may
    change every node, and `partial` whether it may read only some of them.
    """
    key, found = top
    if isinstance(found, Directory) and size_of(found) > service.memory.limit // _SUBTREE_DIVISOR:
        return message_response(413, "This directory is too large for the web UI: use vardctl")
    entries = [top]
    for path, node in entries:  # The list grows while it is read.
        if isinstance(node, Directory):
            below = path.rstrip(b"/") + b"/"
            entries += [
                (below + name, child)
                for name, child in node.children.items()
                if access.unrestricted
                or access.can_see(below + name, directory=isinstance(child, Directory))
            ]
    listed = [entry for entry in entries if b"/_" not in entry[0][len(key.rstrip(b"/")) :]]
    complete = len(listed) == len(entries) or not await require_administrator(
        service.v2_api, request, even_with_auth_off=True
    )
    node_format = NodeFormat(is_base64=True)
    first, *rest = await _render_entries(entries if complete else listed, access, node_format)
    writable = all(access.can_write(path) for path, _ in entries)
    body = {"node": first, "nodes": rest, "complete": complete, "writable": writable}
    return uncached_json(body | {"partial": not access.unrestricted} | node_format.marker)


async def _first_names(
    names: list[bytes], after: bytes, count: int, is_visible: Callable[[bytes], bool]
) -> list[bytes]:
    """Returns the first `count` visible names after `after`, in sorted order."""
    first: list[bytes] = []
    for start in range(0, len(names), NAMES_PER_SLICE):
        if start:
            await asyncio.sleep(0)
        candidates = (
            n for n in names[start : start + NAMES_PER_SLICE] if n > after and is_visible(n)
        )
        first = sorted((*first, *candidates))[:count]
    return first


async def search(service: Service, request: Request) -> Response:
    """Returns the nodes below a directory whose path contains `q`, ignoring case.

    With `values`, values are searched too. `more` says that the search stopped early, at `limit` or
    after SEARCH_TIMEOUT_SECONDS. Only one search runs at a time.
    """
    key = key_of(request)
    form = Form(b"", request.query)
    text = form.values.get(b"q", b"")
    if not text:
        return message_response(400, "q is missing")
    access = await read_access_for(service, request, key, recursive=True)
    if isinstance(access, Response):
        return access
    limit = _parse_limit(form)
    contains_text = matcher(text)
    search_values = b"values" in form.values
    deadline = clocks.monotonic() + SEARCH_TIMEOUT_SECONDS
    matches: list[_PathAndNode] = []
    more = False
    async with turn_for_long_response(service, request):
        for visited, (path, node) in enumerate(_walk(service, key, access)):
            if visited % NODES_PER_SLICE == NODES_PER_SLICE - 1:
                await asyncio.sleep(0)
                more = clocks.monotonic() > deadline
            if node is None:
                continue
            value = node.value if search_values and isinstance(node, Node) else None
            if contains_text(path) or contains_text(value or b""):
                more = more or len(matches) == limit
                matches.append((path, node))
            if more:
                break
        node_format = requested_format(form, VALUE_PREVIEW_BYTES)
        first_matches = sorted(matches[:limit], key=lambda match: match[0])
        nodes = await _render_entries(first_matches, access, node_format)
        index = service.v2_api.store.index
        return uncached_json({"index": index, "more": more, "nodes": nodes, **node_format.marker})


def _walk(
    service: Service, key: bytes, access: ReadAccess
) -> Iterator[tuple[bytes, Node | Directory | None]]:
    """Yields the path and node of everything below `key`, with None for a node that is not visible.

    The store may change during the walk; each directory is read when the walk reaches it.
    """
    pending = [key.rstrip(b"/")]
    while pending:
        path = pending.pop()
        current = service.v2_api.store.peek(store_path(path))
        if not isinstance(current, Directory):
            continue
        for name in list(current.children):
            child = current.children.get(name)
            child_path = b"%b/%b" % (path, name)
            directory = isinstance(child, Directory)
            if name[0] == _HIDDEN_MARKER or not access.can_see(child_path, directory=directory):
                child = None
            elif directory:
                pending.append(child_path)
            yield child_path, child


def _parse_limit(form: Form) -> int:
    """Returns the `limit` parameter, at most MAX_LIMIT. A missing or invalid one is the default."""
    digits = form.values.get(b"limit", b"")
    if not digits.isdigit() or not digits.strip(b"0"):
        return DEFAULT_LIMIT
    # int() raises for thousands of digits, and 20 already exceed the maximum.
    return min(int(digits[:20]), MAX_LIMIT)


async def _render_entries(
    found: Sequence[_PathAndNode], access: ReadAccess, node_format: NodeFormat
) -> list[msgspec.Raw]:
    """Renders the nodes as JSON, in slices."""
    now = clocks.time_ns()
    nodes = []
    for start in range(0, len(found), NODES_PER_SLICE):
        nodes += [
            _render_entry(path, node, now, access, node_format)
            for path, node in found[start : start + NODES_PER_SLICE]
        ]
        await asyncio.sleep(0)
    return nodes


def _render_entry(
    key: bytes, found: Node | Directory, now: int, access: ReadAccess, node_format: NodeFormat
) -> msgspec.Raw:
    if isinstance(found, Directory):
        count = len(found.children) if access.can_see(key, directory=False) else 0
        return node_format.node(key, found.node, now, count)
    return node_format.node(key, found, now)
