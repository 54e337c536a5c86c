"""GET /ui/tree and /ui/search: directories of any size, a page at a time."""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from vard_http.ui.access import ReadAccess, key_of, read_access_for, store_path, uncached_json
from vard_http.v2.api.form import Form
from vard_http.v2.api.request import Request, Response, message_response
from vard_http.v2.api.service import Service
from vard_http.v2.store import Directory, Node, StoreError, errors, json_string
from vard_http.v2.store.event import render_expiry

VALUE_PREVIEW_BYTES: Final = 160
"""Of a value in a list; the whole value is in /ui/v2/keys."""

DEFAULT_LIMIT: Final = 200
MAX_LIMIT: Final = 25_000
NODES_PER_SLICE: Final = 250
"""Nodes that are looked at, or told, before others have their turn."""

NAMES_PER_SLICE: Final = 10_000
"""The same for names that are only compared."""

SEARCH_TIMEOUT_SECONDS: Final = 5.0

_HIDDEN: Final = ord("_")

_searching = asyncio.Semaphore(1)

_Found = tuple[bytes, Node | Directory]
"""With its path."""


async def tree(service: Service, request: Request) -> Response:
    """The children of the directory behind /ui/tree, by name, `limit` of those behind `after`.

    Hidden ones are left out; `count` counts them too; `node` is the directory itself. Long values
    are cut: `bytes` is how long they are.
    """
    key, form = key_of(request), Form(b"", request.query)
    view = await read_access_for(service, request, key, recursive=False)
    if isinstance(view, Response):
        return view
    found = service.store.peek(store_path(key))
    if not isinstance(found, Directory):
        code = errors.KEY_NOT_FOUND if found is None else errors.NOT_A_DIRECTORY
        return service.error_response(StoreError(code, key, service.store.index))
    limit = _limit(form)
    below, children = key.rstrip(b"/"), found.children

    def shown(name: bytes) -> bool:
        if view.unrestricted or name[0] == _HIDDEN:
            return name[0] != _HIDDEN
        directory = isinstance(children.get(name), Directory)
        return view.can_see(b"%b/%b" % (below, name), directory=directory)

    names = await _first(list(children), form.values.get(b"after", b""), limit + 1, shown)
    some = [
        (b"%b/%b" % (below, name), children[name]) for name in names[:limit] if name in children
    ]
    nodes = await _entries(some, view)
    node = _entry(key, found, time.time_ns(), view)
    count = len(children) if view.unrestricted else len(nodes)
    index, more = service.store.index, len(names) > limit
    return uncached_json(
        {"index": index, "node": node, "count": count, "more": more, "nodes": nodes}
    )


async def _first(
    names: list[bytes], after: bytes, count: int, shown: Callable[[bytes], bool]
) -> list[bytes]:
    """The `count` first of those behind `after` that are `shown`, in order."""
    first: list[bytes] = []
    for start in range(0, len(names), NAMES_PER_SLICE):
        if start:
            await asyncio.sleep(0)
        some = (n for n in names[start : start + NAMES_PER_SLICE] if n > after and shown(n))
        first = sorted((*first, *some))[:count]
    return first


async def search(service: Service, request: Request) -> Response:
    """Nodes below the directory behind /ui/search whose path holds `q`, with `values` or their
    value; upper and lower case are the same.

    `more` says that there may be others: `limit` was reached, or SEARCH_SECONDS. One search at a
    time has its turn.
    """
    key, form = key_of(request), Form(b"", request.query)
    text = form.values.get(b"q", b"").lower()
    if not text:
        return message_response(400, "q is missing")
    view = await read_access_for(service, request, key, recursive=True)
    if isinstance(view, Response):
        return view
    limit, values = _limit(form), b"values" in form.values
    deadline = time.monotonic() + SEARCH_TIMEOUT_SECONDS
    found: list[_Found] = []
    more = False
    async with _searching:
        for seen, (path, node) in enumerate(_below(service, key, view)):
            if seen % NODES_PER_SLICE == NODES_PER_SLICE - 1:
                await asyncio.sleep(0)
                more = time.monotonic() > deadline
            if node is None:
                continue
            value = node.value if values and isinstance(node, Node) else None
            if text in path.lower() or text in (value or b"").lower():
                more = more or len(found) == limit
                found.append((path, node))
            if more:
                break
    nodes = await _entries(sorted(found[:limit], key=lambda it: it[0]), view)
    return uncached_json({"index": service.store.index, "more": more, "nodes": nodes})


def _below(
    service: Service, key: bytes, view: ReadAccess
) -> Iterator[tuple[bytes, Node | Directory | None]]:
    """All below `key`, each directory as it is when its turn comes; None for what `view` hides."""
    waiting = [key.rstrip(b"/")]
    while waiting:
        path = waiting.pop()
        here = service.store.peek(store_path(path))
        if not isinstance(here, Directory):
            continue
        for name in list(here.children):
            child = here.children.get(name)
            inside, directory = b"%b/%b" % (path, name), isinstance(child, Directory)
            if name[0] == _HIDDEN or not view.can_see(inside, directory=directory):
                child = None
            elif directory:
                waiting.append(inside)
            yield inside, child


def _limit(form: Form) -> int:
    given = form.values.get(b"limit", b"")
    if not given.isdigit() or not given.strip(b"0"):
        return DEFAULT_LIMIT
    return min(int(given[:20]), MAX_LIMIT)  # Python makes no number of thousands of digits


async def _entries(found: Sequence[_Found], view: ReadAccess) -> list[msgspec.Raw]:
    """What is told of each, made in slices."""
    now, nodes = time.time_ns(), []
    for start in range(0, len(found), NODES_PER_SLICE):
        nodes += [
            _entry(path, node, now, view) for path, node in found[start : start + NODES_PER_SLICE]
        ]
        await asyncio.sleep(0)
    return nodes


def _entry(key: bytes, found: Node | Directory, now: int, view: ReadAccess) -> msgspec.Raw:
    if isinstance(found, Directory):
        count = len(found.children) if view.can_see(key, directory=False) else 0
        node, what = found.node, b'"dir":true,"count":%d' % count
    else:
        node, value = found, found.value or b""
        what = b'"value":%b,"bytes":%d' % (json_string(value[:VALUE_PREVIEW_BYTES]), len(value))
    expiry = render_expiry(node.expires, now) if node.expires else b""
    form = b'{"key":%b,%b%b,"modifiedIndex":%d,"createdIndex":%d}'
    return msgspec.Raw(form % (json_string(key), what, expiry, node.modified, node.created))
