"""Reports v3 calls to the member's `Accounting`, whichever transport carried them."""

from functools import partial
from typing import Final

import msgspec

from vard_http._api.common.accounting.model import Client, Operation
from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.accounting.sampling import LARGE_BYTES
from vard_http._api.common.accounting.slow import Timeline
from vard_http._api.common.accounting.traffic import Group, Load
from vard_http._api.v3.rpc.calls import (
    Call,
    CallObserver,
    CallTrace,
    Method,
    Methods,
    StreamHandler,
    Streaming,
)
from vard_http._api.v3.rpc.grpc_wire import OK_CODE
from vard_http._api.v3.rpc.metrics import CODE_NAMES
from vard_http._listener.addresses import host_of
from vard_http._protobuf import administration, messages
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.errors import CANCELED
from vard_http._util import clocks

_WAITING_METHODS: Final = ("Lock", "Campaign")
"""These wait for other clients, so they are never slow."""

STREAMS_PER_COLLECTION: Final = 2000
"""This many open streams are visited each second. Any others are visited in the next seconds."""

_ANY_KEY: Final = (None, b"")
"""The key and the range end of a request that names no key."""


def client_of(call: Call) -> Client:
    trace = call.trace
    names = call.certificate_names or trace.certificate_names
    return Client.of(
        trace.user.encode("utf-8", "surrogateescape"),
        names[0] if names else b"",
        host_of(call.peer),
        call.metadata.get(b"user-agent", b""),
    )


def _range_of(request: Message | None) -> tuple[bytes | None, bytes]:
    """Returns the key and range end of a request. A Txn has those of its first operation."""
    if isinstance(request, messages.PutRequest):
        return request.key, b""
    if isinstance(request, messages.RangeRequest | messages.DeleteRangeRequest):
        return request.key, request.range_end
    if isinstance(request, messages.TxnRequest):
        for op in (*request.success[:1], *request.failure[:1]):
            inner = op.request_put or op.request_range or op.request_delete_range
            if inner is not None:
                return _range_of(inner)
        for compare in request.compare[:1]:
            return compare.key, compare.range_end
    if isinstance(request, administration.LockRequest):
        return request.name + b"/", b""
    return _ANY_KEY


def _timeline_of(trace: CallTrace, ended_at: float) -> Timeline:
    """Fills in the phases that a call has skipped, or has not reached before it failed."""
    started_at = trace.started_at or ended_at
    responded_at = trace.responded_at or ended_at
    # A call that was served without consensus has worked from its start. One that has failed
    # without a decision was still waiting for it.
    decided_at = trace.decided_at or (started_at if trace.responded_at else ended_at)
    streamed = 0.0 if trace.large_response is None else trace.large_response.read_seconds
    return Timeline(trace.received_at, started_at, decided_at, responded_at, ended_at, streamed)


class _OpenStream(msgspec.Struct):
    """Holds the method of a stream, and the messages and bytes that have been counted."""

    method: str
    requests: int = 0
    received: int = 0
    sent: int = 0


class CallMeter:
    """Counts unary calls when they end, and streams also while they are open."""

    def __init__(self, accounting: Accounting) -> None:
        self._accounting = accounting
        self._streams: dict[Call, _OpenStream] = {}
        self._unvisited: list[Call] = []
        self._streaming_paths: set[bytes] = set()
        accounting.collectors.append(self._collect_streams)

    def track_streams(self, methods: Methods) -> Methods:
        """Returns `methods`, changed so that this meter knows their open streams."""
        tracked: dict[bytes, Method] = dict(methods)
        for path, method in methods.items():
            if isinstance(method, Streaming):
                self._streaming_paths.add(path)
                tracked[path] = Streaming(partial(self._open_stream, _name_of(path), method))
        return tracked

    def observer(self, path: bytes) -> CallObserver:
        """Returns the observer for one of the methods that `track_streams` has returned."""
        if path in self._streaming_paths:
            return self._end_stream
        method = _name_of(path)
        accounting = self._accounting
        sampler = accounting.new_sampler()
        slow = accounting.slow

        def observe(call: Call, code: int, seconds: float) -> None:
            trace = call.trace
            sampler.countdown -= 1
            if (
                sampler.countdown
                and seconds <= slow.min_seconds
                and trace.request_bytes + trace.response_bytes < LARGE_BYTES
            ):
                return
            operation = Operation(
                "v3",
                client_of(call),
                method,
                *_range_of(trace.request),
                trace.request_bytes,
                trace.response_bytes,
                CODE_NAMES[code],
                failed=code != OK_CODE,
            )
            accounting.count(sampler, operation)
            if seconds > slow.min_seconds and method not in _WAITING_METHODS:
                slow.examine(operation, _timeline_of(trace, clocks.monotonic()))

        return observe

    def _open_stream(self, name: str, method: Streaming, call: Call) -> StreamHandler:
        handler = method.open(call)
        if call.peer:  # Otherwise the caller is in this process.
            self._streams[call] = _OpenStream(name)
        return handler

    def _end_stream(self, call: Call, code: int, _seconds: float) -> None:
        if stream := self._streams.pop(call, None):
            # Cancelling is how clients normally end a stream.
            self._count_stream(call, stream, failed=code not in (OK_CODE, CANCELED))

    def _collect_streams(self) -> None:
        unvisited = self._unvisited or list(self._streams)
        self._unvisited = unvisited[STREAMS_PER_COLLECTION:]
        for call in unvisited[:STREAMS_PER_COLLECTION]:
            if stream := self._streams.get(call):
                self._count_stream(call, stream)

    def _count_stream(self, call: Call, stream: _OpenStream, *, failed: bool = False) -> None:
        """Counts what a stream has transferred since it was last counted."""
        trace = call.trace
        is_idle = trace.request_count == stream.requests and trace.response_bytes == stream.sent
        if is_idle and not failed:
            return
        load = Load(
            trace.request_count - stream.requests,
            trace.request_bytes - stream.received,
            trace.response_bytes - stream.sent,
            failed,
        )
        stream.requests = trace.request_count
        stream.received = trace.request_bytes
        stream.sent = trace.response_bytes
        self._accounting.traffic.add(Group("v3", client_of(call), stream.method), load)


def _name_of(path: bytes) -> str:
    """Returns a method's name without its service, unless it is one of gRPC's health checks."""
    service, _, name = path.decode().rpartition("/")
    return f"Health{name}" if service.endswith(".Health") else name
