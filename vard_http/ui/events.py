"""GET /ui/events: what happened below a key since an index, many events an answer.

A busy store makes thousands of events a second: one answer for each would drown a browser.
"""

import asyncio
import contextlib
from typing import Final

import msgspec

from vard_http.net.urls import parse_uint64
from vard_http.ui.access import ReadAccess, key_of, read_access_for, store_path, uncached_json
from vard_http.v2.api.form import Form
from vard_http.v2.api.request import Request, Response, message_response
from vard_http.v2.api.service import Service
from vard_http.v2.store import Event, Store

LONG_POLL_SECONDS: Final = 20.0
BATCH_DELAY_SECONDS: Final = 0.05
MAX_RESPONSE_BYTES: Final = 4 << 20


async def events(service: Service, request: Request) -> Response:
    """Those behind index `after` on, or the next ones; none if none comes in WAIT_SECONDS.

    `index` is what the next request gives as `after`; without one the answer comes at once and
    only tells it. `missed`: some are not known any more.
    """
    store = service.store
    given = Form(b"", request.query).values.get(b"after", b"")
    after = parse_uint64(given)
    if given and after is None:
        return message_response(400, "after is no index")
    key = key_of(request)
    view = await read_access_for(service, request, key, recursive=True)
    if isinstance(view, Response):
        return view
    if 0 < service.limits.watchers <= store.watchers:
        return message_response(503, "Too many watches")
    if after is None:
        return uncached_json({"index": store.index, "missed": False, "events": []})
    found, index = _since(store, store_path(key), after, view)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LONG_POLL_SECONDS):
            while not found and after + 1 >= store.history.start_index:
                await _next(store, store_path(key))
                found, index = _since(store, store_path(key), after, view)
    told = [msgspec.Raw(event.to_json()) for event in found]
    return uncached_json(
        {"index": index, "missed": after + 1 < store.history.start_index, "events": told}
    )


def _since(store: Store, path: bytes, after: int, view: ReadAccess) -> tuple[list[Event], int]:
    """The events behind `after` that the sender may know of, as a watcher would have been told
    them, and the index up to which they are all. `after` may be ahead of this member."""
    below, size = path + b"/", 0
    found: list[Event] = []
    for event in store.history.since(after + 1):
        inside = event.path.startswith(below) and b"/_" not in event.path[len(path) :]
        gone = event.removes_directory and below.startswith(event.path + b"/")
        key = event.path.removeprefix(store_path(b""))
        concerns = not event.refresh and (inside or gone or event.path == path)
        if concerns and view.can_see(key, directory=event.removes_directory):
            found.append(event)
            size += len(event.to_json())
            if size >= MAX_RESPONSE_BYTES:
                return found, event.index
    return found, max(after, store.index)


async def _next(store: Store, path: bytes) -> None:
    """Wait until something happens at or below `path`, and for what comes with it."""
    happened = asyncio.Event()

    def deliver(_: Event) -> bool:
        happened.set()
        return False

    watcher = store.watch(path, recursive=True, deliver=deliver, on_gap=happened.set)
    try:
        await happened.wait()
    finally:
        watcher.cancel()
    await asyncio.sleep(BATCH_DELAY_SECONDS)
