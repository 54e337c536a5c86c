"""Presents a member's own v3 API as the upstream of its v2 keys."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import closing
from typing import Final

from vard_http._api.v2_gateway.layout import subtree_end
from vard_http._api.v2_gateway.mirror import KeyChange
from vard_http._api.v2_gateway.protocol import Changes, WatchUpdate, watch_error
from vard_http._api.v3.assembly import V3Api
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http.client.model import Response
from vard_http.client.requests import Call
from vard_http.client.v3.messages import KeyValue, Refused

_LARGE_UPDATE_EVENTS: Final = 1000
"""More events than this are decoded in a thread and applied in slices."""


class LocalUpstream:
    """Implements `Upstream` with calls in this process.

    `get_api` is called for each request. The v3 API cannot be passed directly, because it shares
    the password checker of the v2 service, which is built on this object.
    """

    def __init__(self, get_api: Callable[[], V3Api]) -> None:
        self._get_api = get_api

    def count_connections(self) -> int:
        return 0

    async def call[T](self, call: Call[T]) -> T:
        request = call.request
        path = request.target.removeprefix("/v3/")
        api = self._get_api()
        response = await api.call_in_process(path, request.body or b"", request.token or "")
        return call.read(Response(response.status, {}, bytes(response.body)))

    async def txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        try:
            return await self._get_api().txn_as_root(request)
        except StatusError as error:
            raise Refused(error.text, error.code) from None

    async def watch(
        self, prefix: bytes, after: int, on_data: Callable[[], None]
    ) -> AsyncGenerator[WatchUpdate]:
        request = pb.WatchCreateRequest(
            key=prefix + b"/", range_end=subtree_end(prefix), start_revision=after + 1
        )
        try:
            with closing(self._get_api().watch_as_root(request)) as stream:
                while True:
                    responses: list[pb.WatchResponse] = await stream.read()
                    on_data()
                    if not responses[0].canceled:
                        yield await _decode_update(responses, prefix)
                    if responses[-1].canceled:
                        last = responses[-1]
                        raise watch_error(last.compact_revision, last.cancel_reason)
                    del responses  # An idle watch must not keep its last events.
        except StatusError as error:
            raise Refused(error.text, error.code) from None


async def _decode_update(responses: Iterable[pb.WatchResponse], prefix: bytes) -> WatchUpdate:
    events = [event for response in responses for event in response.events]
    if len(events) > _LARGE_UPDATE_EVENTS:
        return WatchUpdate(await asyncio.to_thread(_decode_events, events, prefix), is_large=True)
    return WatchUpdate(_decode_events(events, prefix), is_large=False)


def _decode_events(events: Iterable[bytes], prefix: bytes) -> Changes:
    changes: dict[int, list[KeyChange]] = {}
    for encoded in events:
        event = decode(pb.Event, encoded)
        kv = decode(pb.KeyValue, event.kv or b"")
        key = kv.key.removeprefix(prefix)
        relative = KeyValue(key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
        change = KeyChange(relative, event.type == pb.EventType.DELETE)
        changes.setdefault(kv.mod_revision, []).append(change)
    return changes
