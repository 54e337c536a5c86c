"""Implements GET /ui/events, a long poll that returns v2 events in batches.

A busy store produces thousands of events per second, too many for one response each.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Final

from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._api.v2.form import Form
from vard_http._gocompat.urls import parse_uint64
from vard_http._listener.handler import LARGE_WRITE_BYTES
from vard_http._monitoring.reports.v2_access import ReadAccess, read_access_for, store_path
from vard_http._statemachine.v2 import Event, Store
from vard_http._statemachine.v2.backlog import size_of_event
from vard_http._ui.access import key_of, turn_for_long_response, uncached_json
from vard_http._ui.nodes import requested_format

LONG_POLL_SECONDS: Final = 20.0
BATCH_DELAY_SECONDS: Final = 0.05
MAX_RESPONSE_BYTES: Final = 4 << 20


async def events(service: Service, request: Request) -> Response:
    """Returns the events below a key after the index `after`, waiting up to LONG_POLL_SECONDS.

    The response's `index` is the `after` for the next request. Without `after`, only that index is
    returned, immediately. `missed` says that some events have already left the history.
    """
    store = service.v2_api.store
    form = Form(b"", request.query)
    raw_after = form.values.get(b"after", b"")
    after = parse_uint64(raw_after)
    if raw_after and after is None:
        return message_response(400, "after must be an index")
    key = key_of(request)
    access = await read_access_for(service, request, key, recursive=True)
    if isinstance(access, Response):
        return access
    if 0 < service.limits.watchers <= store.watchers:
        return message_response(503, "Too many watches")
    if after is None:
        return uncached_json({"index": store.index, "missed": False, "events": []})
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LONG_POLL_SECONDS):
            while after + 1 >= store.history.start_index:
                if next(_visible_events(store, store_path(key), after, access), None):
                    break
                await _wait_for_event(store, store_path(key))
                # The permissions may have changed meanwhile.
                current = await read_access_for(service, request, key, recursive=True)
                if isinstance(current, Response):
                    return current
                access = current
    unsent = _visible_events(store, store_path(key), after, access)
    if sum(map(size_of_event, unsent)) <= LARGE_WRITE_BYTES:
        return _respond(store, form, key, after, access)
    async with turn_for_long_response(service, request):
        access = await read_access_for(service, request, key, recursive=True)
        return access if isinstance(access, Response) else _respond(store, form, key, after, access)


def _respond(store: Store, form: Form, key: bytes, after: int, access: ReadAccess) -> Response:
    """Returns the first events after `after`, and the index up to which that list is complete."""
    node_format = requested_format(form)
    index = max(after, store.index)  # `after` may be ahead of this member.
    size = 0
    batch = []
    for event in _visible_events(store, store_path(key), after, access):
        batch.append(event)
        size += size_of_event(event)
        if size >= MAX_RESPONSE_BYTES:
            index = event.index
            break
    rendered = [node_format.event(event) for event in batch]
    missed = after + 1 < store.history.start_index
    return uncached_json(
        {"index": index, "missed": missed, "events": rendered, **node_format.marker}
    )


def _visible_events(store: Store, path: bytes, after: int, access: ReadAccess) -> Iterator[Event]:
    """Yields the events after `after` that a watcher would get and the client may see."""
    below = path + b"/"
    for event in store.history.since(after + 1):
        inside = event.path.startswith(below) and b"/_" not in event.path[len(path) :]
        ancestor_removed = event.removes_directory and below.startswith(event.path + b"/")
        key = event.path.removeprefix(store_path(b""))
        matches = not event.refresh and (inside or ancestor_removed or event.path == path)
        if matches and access.can_see(key, directory=event.removes_directory):
            yield event


async def _wait_for_event(store: Store, path: bytes) -> None:
    """Waits for an event at or below `path`, and briefly for others that follow it."""
    happened = asyncio.Event()

    def deliver(_: object) -> bool:
        happened.set()
        return False

    watcher = store.watch(path, recursive=True, deliver=deliver, on_gap=happened.set)
    try:
        await happened.wait()
    finally:
        watcher.cancel()
    await asyncio.sleep(BATCH_DELAY_SECONDS)
