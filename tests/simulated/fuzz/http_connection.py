"""Feeds the same bytes to our HTTP/1 connection and to aiohttp's parser.

A proxy in front of the member parses the stream too. Request smuggling is impossible as long as all
parsers either see the same requests or reject the stream. So every request that only one of the two
parsers accepts must be listed in `http_oracle`, with a reason.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple
from unittest.mock import patch

from tests.harness.in_process.http_api import FakeTransport
from tests.harness.in_process.v2_snapshots import digest
from tests.simulated.fuzz.http_oracle import Parsed, ParsedRequest, compare, parse
from tests.simulated.fuzz.http_requests import STREAMS
from tests.simulated.fuzz.member import NOW, Member, StoppedTime, handler_of
from tests.simulated.fuzz.mutations import Stream, in_pieces
from tests.simulated.fuzz.target import Target, Wire
from vard_http._api.v2 import execution
from vard_http._api.v2.keys import KeysRequest, wants_form
from vard_http._listener import BrokenBody, ConnectionLimiter, Http1Connection
from vard_http._listener.http1_writer import State

MAX_WATCHES = 8
"""Bounds the watches of one input, which has only a few requests."""

BUFFER_SLACK_BYTES = 64 << 10
"""A connection may buffer this much more than it was sent."""


class _Connection(Http1Connection):
    """Records the requests that it serves, and the offset at which each ends in the stream."""

    seen: list[ParsedRequest]
    received_bytes: int

    def data_received(self, data: bytes) -> None:
        self.received_bytes += len(data)
        super().data_received(data)

    def _serve(self, body: bytes | BrokenBody) -> None:
        head = self._head
        assert head is not None
        fields = head.fields
        form = wants_form(head.method, fields.get(b"content-type"))
        wanted = form and isinstance(self._route, KeysRequest)
        whole = body if wanted and isinstance(body, bytes) else None
        end = self.received_bytes - len(self._buffer)
        self.seen.append(
            ParsedRequest(head.method, head.target, head.minor, fields.headers, whole, end)
        )
        super()._serve(body)


class Result(NamedTuple):
    """Holds the outcome of one input. `state` is the store's digest."""

    seen: list[ParsedRequest]
    ended: str
    responses: bytes
    state: str


async def _apply_all(member: Member) -> None:
    """Runs until nothing is left to do. Each pipelined request may take several loop iterations."""
    while member.apply_pending() or _loop._ready:  # noqa: ASYNC110 - no event says this
        await asyncio.sleep(0)


async def _drive(pieces: Sequence[bytes]) -> Result:
    member = Member()
    transport = FakeTransport()
    limiter = ConnectionLimiter()
    connection = _Connection(handler_of(member), limiter)
    connection.seen = []
    connection.received_bytes = 0
    connection.connection_made(transport)
    sent = 0
    for piece in pieces:
        if transport.closed:
            break
        sent += len(piece)
        connection.data_received(piece)
        await _apply_all(member)
        assert len(connection._buffer) <= sent + BUFFER_SLACK_BYTES
    notified = await _notify_watchers(connection, member)
    ended = _final_state(connection, transport)
    seen = list(connection.seen)
    if not transport.closed:
        connection.eof_received()
        await _apply_all(member)
    assert not transport.aborted, "a request failed"
    responses = transport.take()
    connection.connection_lost(None)
    assert not list(limiter)
    state = digest(member.store)
    writes = sum(request.method in (b"PUT", b"POST", b"DELETE") for request in connection.seen)
    assert len(member.commands) <= writes
    assert state == EMPTY_DIGEST or writes or notified
    return Result(seen, ended, responses, state)


async def _notify_watchers(connection: Http1Connection, member: Member) -> bool:
    """Triggers events so that one-shot watches finish. Returns whether there was a watch."""
    notified = False
    for _ in range(MAX_WATCHES):
        if connection._state is not State.STREAM:
            break
        notified = True
        member.store.set(b"/1/w", b"event", now=NOW)
        await _apply_all(member)
    return notified


def _final_state(connection: Http1Connection, transport: FakeTransport) -> str:
    if connection._state is State.STREAM:
        return "watching"
    if transport.ended or transport.closed:
        return "closed"
    return "open"


EMPTY_DIGEST = digest(Member().store)
_loop = asyncio.new_event_loop()


def drive(pieces: Sequence[bytes]) -> Result:
    """Sends these pieces to a new member over one connection."""
    with patch.object(execution, "clocks", StoppedTime):
        return _loop.run_until_complete(_drive(pieces))


def _without_last_offset(result: Result) -> Result:
    """We stop reading a body that is too large to discard, at an offset that varies by split."""
    if not result.seen or result.ended == "open":
        return result
    return result._replace(seen=[*result.seen[:-1], result.seen[-1]._replace(end=0)])


def check_stream(stream: Stream) -> None:
    """Checks that the outcome is the same however the stream is split, and agrees with aiohttp."""
    whole = drive([stream.data])
    pieces = drive(in_pieces(stream.data, stream.cuts))
    assert _without_last_offset(pieces) == _without_last_offset(whole)
    reference: Parsed = _loop.run_until_complete(parse(stream.data))
    compare(stream.data, whole.seen, whole.ended, reference)


_PARSER = (
    "vard_http._listener.http1",
    "vard_http._listener.body",
    "vard_http._gocompat.urls",
    "vard_http._listener.connection",
)
TARGET = Target("http", STREAMS, check_stream, 400, Wire(Stream.encode, Stream.decode, _PARSER))
