"""Uses another cluster as the upstream, through its JSON API."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol, Self

import msgspec

from vard_http._api.v2_gateway.layout import subtree_end
from vard_http._api.v2_gateway.mirror import KeyChange
from vard_http._api.v2_gateway.protocol import Changes, Unavailable, WatchUpdate, watch_error
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.messages import ResponseHeader, TxnRequest, TxnResponse
from vard_http.client import ClusterUnavailable
from vard_http.client.requests import Call, Request, json_request
from vard_http.client.v3 import AsyncClient
from vard_http.client.v3 import messages as v3

_LARGE_RESPONSE_BYTES: Final = 1 << 17
"""A larger watch response is decoded in a thread and applied in slices."""

_EMPTY_TXN: Final = json_request("POST", "/v3/kv/txn", {})


class V3Client(Protocol):
    """Calls a v3 JSON API and manages auth tokens, as v3.AsyncClient does."""

    async def call[T](self, call: Call[T]) -> T:
        """Executes a call and returns its result, or raises its error."""

    def stream(self, request: Request) -> AsyncIterator[bytes]:
        """Yields the response body in pieces. Raises ClientError, also if it is truncated."""


class RemoteUpstream:
    """Implements `Upstream` on a client. `forget_token` makes that client log in again."""

    def __init__(
        self,
        client: V3Client,
        forget_token: Callable[[], None] = lambda: None,
        count_connections: Callable[[], int] = lambda: 0,
    ) -> None:
        self._client = client
        self._forget_token = forget_token
        self.count_connections = count_connections

    @classmethod
    def of(cls, client: AsyncClient) -> Self:
        return cls(client, client.api.forget_token, lambda: client._connections.opened)

    async def call[T](self, call: Call[T]) -> T:
        try:
            return await self._client.call(call)
        except ClusterUnavailable:
            # etcd's token has a Raft index. After a restore, etcd waits for that instead of
            # rejecting the token, so every call would time out.
            self._forget_token()
            raise

    async def txn(self, request: TxnRequest) -> TxnResponse:
        call = Call(replace(_EMPTY_TXN, body=to_json(request)), v3.read_response)
        response = await self._client.call(call)
        return TxnResponse(header=read_header(response), succeeded=bool(response.get("succeeded")))

    async def watch(
        self, prefix: bytes, after: int, on_data: Callable[[], None]
    ) -> AsyncGenerator[WatchUpdate]:
        lines = v3.LineSplitter()
        async for piece in self._client.stream(watch_request(prefix, after)):
            on_data()
            for line in lines.feed(piece):
                if len(line) > _LARGE_RESPONSE_BYTES:
                    changes = await asyncio.to_thread(decode_changes, line, prefix)
                    yield WatchUpdate(changes, is_large=True)
                else:
                    yield WatchUpdate(decode_changes(line, prefix), is_large=False)


def read_header(response: Mapping[str, Any]) -> ResponseHeader:
    """Converts the header of a JSON response, whose numbers are strings."""
    header = response["header"]
    return ResponseHeader(
        cluster_id=int(header.get("cluster_id", 0)),
        revision=int(header.get("revision", 0)),
        raft_term=int(header.get("raft_term", 0)),
    )


class _KeyValue(msgspec.Struct, gc=False):
    key: bytes
    mod_revision: int
    value: bytes = b""
    lease: int = 0
    create_revision: int = 0


class _WatchEvent(msgspec.Struct, gc=False):
    kv: _KeyValue
    type: str = ""


class _WatchResponse(msgspec.Struct):
    events: Sequence[_WatchEvent] = ()
    canceled: bool = False
    cancel_reason: str = ""
    compact_revision: int = 0


class _StreamMessage(msgspec.Struct):
    result: _WatchResponse | None = None


def watch_request(prefix: bytes, after: int) -> Request:
    create_request = {
        "key": v3.to_base64(prefix + b"/"),
        "range_end": v3.to_base64(subtree_end(prefix)),
        "start_revision": after + 1,
    }
    return json_request("POST", "/v3/watch", {"create_request": create_request})


def decode_changes(line: bytes, prefix: bytes) -> Changes:
    """Decodes one line of a watch. Raises ClientError if it reports the end of the watch.

    The changes of one revision never span two responses.
    """
    try:
        result = msgspec.json.decode(line, type=_StreamMessage, strict=False).result
    except msgspec.DecodeError as error:
        raise Unavailable(f"not a watch response: {error}") from error
    if result is None:
        v3.read_stream_message(line)  # This raises the error that the line reports.
        raise Unavailable("not a watch response")
    if result.compact_revision or result.canceled:
        raise watch_error(result.compact_revision, result.cancel_reason)
    changes: dict[int, list[KeyChange]] = {}
    for event in result.events:
        kv = event.kv
        key = kv.key[len(prefix) :]
        relative = v3.KeyValue(key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
        changes.setdefault(relative.revision, []).append(
            KeyChange(relative, event.type == "DELETE")
        )
    return changes
