"""Implements GET /ui/tree and /ui/search, which page through large directories.

Both work in short steps (slices) and yield to the event loop between them.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from vard_http._apis.httpapi.service import Service
from vard_http._apis.v2.form import Form
from vard_http._apis.web.request import Request, Response, message_response
from vard_http._base.util import clocks
from vard_http._features.ui.access import (
    ReadAccess,
    key_of,
    read_access_for,
    store_path,
    uncached_json,
)
from vard_http._member.statemachine.v2 import Directory, Node, StoreError, errors, json_string
from vard_http._member.statemachine.v2.event import render_expiry

VALUE_PREVIEW_BYTES: Final = 160
"""A listing truncates values to this length. /ui/v2/keys returns the whole value."""

DEFAULT_LIMIT: Final = 200
MAX_LIMIT: Final = 25_000
NODES_PER_SLICE: Final = 250
"""This many nodes are searched or rendered before yielding to the event loop."""

NAMES_PER_SLICE: Final = 10_000
"""This many names are compared before yielding to the event loop."""

SEARCH_TIMEOUT_SECONDS: Final = 5.0

_HIDDEN_MARKER: Final = ord("_")
"""A v2 node whose name starts with this byte is hidden."""

_PathAndNode = tuple[bytes, Node | Directory]


async def tree(service: Service, request: Request) -> Response:
    """Returns a directory's children by name, at most `limit` of those after the name `after`.

    `node` is the directory itself. Hidden children are omitted but included in `count`. Values are
    truncated, and `bytes` gives their full length.
    """
    key = key_of(request)
    form = Form(b"", request.query)
    access = await read_access_for(service, request, key, recursive=False)
    if isinstance(access, Response):
        return access
    found = service.v2_api.store.peek(store_path(key))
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
    nodes = await _render_entries(page, access)
    node = _render_entry(key, found, clocks.time_ns(), access)
    count = len(children) if access.unrestricted else len(nodes)
    index = service.v2_api.store.index
    more = len(names) > limit
    return uncached_json(
        {"index": index, "node": node, "count": count, "more": more, "nodes": nodes}
    )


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
    text = form.values.get(b"q", b"").lower()
    if not text:
        return message_response(400, "q is missing")
    access = await read_access_for(service, request, key, recursive=True)
    if isinstance(access, Response):
        return access
    limit = _parse_limit(form)
    search_values = b"values" in form.values
    deadline = clocks.monotonic() + SEARCH_TIMEOUT_SECONDS
    matches: list[_PathAndNode] = []
    more = False
    async with service.search_lock.hold(request.address):
        for visited, (path, node) in enumerate(_walk(service, key, access)):
            if visited % NODES_PER_SLICE == NODES_PER_SLICE - 1:
                await asyncio.sleep(0)
                more = clocks.monotonic() > deadline
            if node is None:
                continue
            value = node.value if search_values and isinstance(node, Node) else None
            if text in path.lower() or text in (value or b"").lower():
                more = more or len(matches) == limit
                matches.append((path, node))
            if more:
                break
    nodes = await _render_entries(sorted(matches[:limit], key=lambda match: match[0]), access)
    return uncached_json({"index": service.v2_api.store.index, "more": more, "nodes": nodes})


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


async def _render_entries(found: Sequence[_PathAndNode], access: ReadAccess) -> list[msgspec.Raw]:
    """Renders the nodes as JSON, in slices."""
    now = clocks.time_ns()
    nodes = []
    for start in range(0, len(found), NODES_PER_SLICE):
        nodes += [
            _render_entry(path, node, now, access)
            for path, node in found[start : start + NODES_PER_SLICE]
        ]
        await asyncio.sleep(0)
    return nodes


def _render_entry(key: bytes, found: Node | Directory, now: int, access: ReadAccess) -> msgspec.Raw:
    if isinstance(found, Directory):
        count = len(found.children) if access.can_see(key, directory=False) else 0
        node = found.node
        details = b'"dir":true,"count":%d' % count
    else:
        node = found
        value = found.value or b""
        details = b'"value":%b,"bytes":%d' % (json_string(value[:VALUE_PREVIEW_BYTES]), len(value))
    expiry = render_expiry(node.expires, now) if node.expires else b""
    template = b'{"key":%b,%b%b,"modifiedIndex":%d,"createdIndex":%d}'
    return msgspec.Raw(template % (json_string(key), details, expiry, node.modified, node.created))
