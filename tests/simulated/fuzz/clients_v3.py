"""Targets that send malformed HTTP/2 and JSON to the v3 API. It must not crash or log errors."""

import asyncio
import json
from typing import Any

from hypothesis import strategies as st
from structlog.testing import capture_logs

from tests.harness.in_process.v3_api import Client, FakeMember, head, message, methods_of
from tests.simulated.fuzz.commands_v3 import REQUESTS
from tests.simulated.fuzz.member import Member, handler_of
from tests.simulated.fuzz.mutations import CUTS, Edit, Stream, edited, edits, in_pieces, mutated
from tests.simulated.fuzz.target import Target, Wire
from vard_http._api.v3.rpc import json_gateway
from vard_http._api.v3.services.catalog import PATHS
from vard_http._listener.hpack import Encoder, Field
from vard_http._listener.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    FRAME_HEADER,
    HEADERS,
    frame,
)
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.messages import (
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
)
from vard_http._protobuf.protobuf import Message

_key = st.sampled_from((b"", b"a", b"b", b"\xff"))
_number = st.integers(-1, 5)
_watches = st.one_of(
    st.builds(
        WatchRequest,
        create_request=st.builds(
            WatchCreateRequest, key=_key, range_end=_key | st.just(b"\0"), start_revision=_number,
            watch_id=_number, prev_kv=st.booleans(), fragment=st.booleans(),
        ),
    ),
    st.builds(WatchRequest, cancel_request=st.builds(WatchCancelRequest, watch_id=_number)),
    st.just(WatchRequest(progress_request=WatchProgressRequest())),
)  # fmt: skip
_NAMES = {
    PutRequest: "KV/Put",
    DeleteRangeRequest: "KV/DeleteRange",
    RangeRequest: "KV/Range",
    TxnRequest: "KV/Txn",
    WatchRequest: "Watch/Watch",
    LeaseKeepAliveRequest: "Lease/LeaseKeepAlive",
}
_requests = st.one_of(
    REQUESTS,
    _watches,
    _watches,
    st.builds(LeaseKeepAliveRequest, ID=_number),
    st.builds(RangeRequest, key=_key, sort_target=_number, revision=_number),
)


def _method(request: Message) -> str:
    name = type(request).__name__.removesuffix("Request")
    return _NAMES.get(type(request)) or {"Compaction": "KV/Compact"}.get(name, f"Lease/{name}")


def _call(request: Message, stream: int, second: Message, end: bool) -> bytes:
    """Returns the frames of one gRPC call. `second` is also sent if it has the same type."""
    data = message(request) + (message(second) if type(second) is type(request) else b"")
    last = END_STREAM if end else 0
    return head(stream, _method(request)) + frame(DATA, last, stream, data)


def _v2_request(stream: int, method: bytes, path: bytes, fields: list[Field], body: bytes) -> bytes:
    """Returns the frames of a plain HTTP request, which may share a connection with gRPC calls."""
    pseudo_fields = ((b":method", method), (b":scheme", b"http"), (b":path", path))
    block = Encoder(()).encode((*pseudo_fields, *fields))
    if not body:
        return frame(HEADERS, END_HEADERS | END_STREAM, stream, block)
    return frame(HEADERS, END_HEADERS, stream, block) + frame(DATA, END_STREAM, stream, body)


_HTTP_FIELDS = (
    (b"content-type", b"application/x-www-form-urlencoded"),
    (b"content-type", b"application/grpc"),
    (b"content-length", b"7"),
    (b"expect", b"100-continue"),
    (b"connection", b"close"),
    (b"grpc-timeout", b"1S"),
    (b"te", b"trailers"),
)
_stream = st.sampled_from((1, 1, 3, 5, 7, 9, 11, 0, 2))
_frames = st.builds(
    lambda kind, flags, stream, data: (
        FRAME_HEADER.pack(len(data) << 8 | kind, flags, stream) + data
    ),
    st.integers(0, 10),
    # The flags are none, END_STREAM, END_HEADERS, both, PADDED, and all four of HEADERS.
    st.sampled_from((0, 1, 4, 5, 8, 0x2D)),
    _stream,
    # These payloads are window increments or error codes, and INITIAL_WINDOW_SIZE settings.
    st.sampled_from((bytes(4), b"\0\0\0\1", b"\0\4\0\0\0\0", b"\0\4\0\0\xff\xff"))
    | st.binary(max_size=12),
)
_calls = st.builds(_call, _requests, _stream, _requests, st.booleans()) | st.builds(
    _v2_request,
    _stream,
    st.sampled_from((b"GET", b"PUT", b"HEAD")),
    st.sampled_from((b"/v2/keys/a", b"/v2/keys/a?wait=true", b"/version", b"*")),
    st.lists(st.sampled_from(_HTTP_FIELDS), max_size=2),
    st.sampled_from((b"", b"value=1")),
)


def check_connection(stream: Stream) -> None:
    """Sends frames in any order, split anywhere, and checks that closing releases everything."""

    async def send_frames() -> None:
        v2_member = Member()
        client = Client(handler=handler_of(v2_member))
        for piece in in_pieces(stream.data, stream.cuts or [1]):
            if not client.transport.closed:
                client.send(piece)
                v2_member.apply_pending()
                await asyncio.sleep(0)
        for _ in range(6):
            v2_member.apply_pending()
            await asyncio.sleep(0)
        client.close()
        assert not len(client.member.hub), "a watch outlives its client"
        assert client.grpc.held_bytes == 0
        assert client.memory.used_bytes == 0

    _run(send_frames())


_PATHS = sorted(
    path
    for path, name in PATHS.items()
    if name.startswith(("etcdserverpb.KV/", "etcdserverpb.Lease/", "etcdserverpb.Watch/"))
)
"""The gateway paths of the services that need no cluster."""


def check_gateway(case: tuple[str, Message, list[Edit]]) -> None:
    """Checks that the JSON gateway responds to any body."""
    path, request, changes = case
    body = edited(to_json(request), changes)

    async def send_request() -> None:
        methods = methods_of(FakeMember())
        method = methods[f"/{PATHS[path]}".encode()]
        try:
            async with asyncio.timeout(0.02):
                response = await json_gateway.handle_request(method, {}, body, "")
        except TimeoutError:
            return  # the stream has nothing to send
        if response.lines is not None:
            await anext(response.lines)
            await response.lines.aclose()  # type: ignore[attr-defined]
        else:
            assert response.status != 200 or json.loads(response.body or b"{}") is not None

    _run(send_request())


def _run(coroutine: Any) -> None:
    """Runs a coroutine and asserts that it logs no error."""
    with capture_logs() as logs:
        asyncio.run(coroutine)
    assert not [entry for entry in logs if entry["log_level"] == "error"]


_TOKENS = (
    b"null", b"[null]", b"[1,256]", b"{}", b"[]", b'"\\ud800"', b"-0", b"1e5", b"1.5", b"true",
    b"9" * 5000, b"[" * 3000, b'{"success":[{"request_txn":' * 400, b'"AAA"', b"\xff",
)  # fmt: skip
_parts = st.lists(_calls | mutated(_calls, max_edits=1) | _frames, max_size=8)
_STREAMS = st.builds(Stream, _parts.map(b"".join), CUTS)
_PARSER = (
    "vard_http._listener.http2",
    "vard_http._listener.http2_frames",
    "vard_http._listener.http2_output",
    "vard_http._listener.http2_connection",
    "vard_http._listener.http2_exchange",
    "vard_http._api.v3.rpc.grpc_connection",
    "vard_http._api.v3.rpc.grpc_call",
    "vard_http._api.v3.rpc.grpc_wire",
)
TARGETS = (
    Target("grpc", _STREAMS, check_connection, 500, Wire(Stream.encode, Stream.decode, _PARSER)),
    Target(
        "gateway",
        st.tuples(st.sampled_from(_PATHS), _requests, edits(_TOKENS)),
        check_gateway, 500,
    ),
)  # fmt: skip
