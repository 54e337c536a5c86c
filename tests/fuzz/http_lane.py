"""Connections beside aiohttp's parser: both see the same requests, or one hangs up.

A proxy in front of the member parses the stream too. As long as every parser sees the same
requests, or refuses, nobody can smuggle one past it; so what one of ours takes and aiohttp's
refuses, or the other way round, has to be in one of the lists of `http_oracle`, with a reason.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple, cast
from unittest.mock import patch

from tests.fuzz.http_oracle import Parsed, Seen, compare, parse
from tests.fuzz.http_requests import STREAMS, Stream
from tests.fuzz.member import NOW, Member, StoppedTime, service_of
from tests.fuzz.mutations import in_pieces
from tests.fuzz.target import Target
from tests.harness.stores import digest
from tests.unit.httpapi.support import FakeTransport
from vard_http.httpapi.app import Application
from vard_http.httpapi.handler import ClientHandler
from vard_http.httpapi.routes import KeysRoute
from vard_http.net import BrokenBody, ConnectionLimiter, Http1Connection
from vard_http.net.http1_writer import State
from vard_http.v2.api import execution
from vard_http.v2.api.keys import wants_form
from vard_http.v2.api.request import Response

MOST_WATCHES = 8
"""A stream has no requests behind it, and a client no more watches than requests."""

SLACK = 64 << 10
"""Bytes that a connection may hold beside those it was sent."""


class _Elsewhere:
    """An application that has one answer for everything."""

    async def ask(self, *_: object) -> Response:
        return Response(200, (), b"elsewhere")


class _Connection(Http1Connection):
    """One that notes which requests it serves, and where in the stream they end."""

    seen: list[Seen]
    taken: int

    def data_received(self, data: bytes) -> None:
        self.taken += len(data)
        super().data_received(data)

    def _serve(self, body: bytes | BrokenBody) -> None:
        head = self._head
        assert head is not None
        fields = head.fields
        form = wants_form(head.method, fields.get(b"content-type"))
        wanted = form and isinstance(self._route, KeysRoute)
        whole = body if wanted and isinstance(body, bytes) else None
        end = self.taken - len(self._buffer)
        self.seen.append(Seen(head.method, head.target, head.minor, fields.headers, whole, end))
        super()._serve(body)


class Result(NamedTuple):
    """What came of a stream; `state` is the store's digest."""

    seen: list[Seen]
    ended: str
    answers: bytes
    state: str


async def _settled(member: Member) -> None:
    while member.settle():  # noqa: ASYNC110 - the member does nothing by itself
        await asyncio.sleep(0)
    await asyncio.sleep(0)  # and the application needs a turn


async def _drive(pieces: Sequence[bytes]) -> Result:
    member, line, crowd = Member(), FakeTransport(), ConnectionLimiter()
    site = ClientHandler(service_of(member), cast(Application, _Elsewhere()))
    lane = _Connection(site, crowd)
    lane.seen, lane.taken = [], 0
    lane.connection_made(line)
    sent = 0
    for piece in pieces:
        if line.closed:
            break
        sent += len(piece)
        lane.data_received(piece)
        await _settled(member)
        assert len(lane._buffer) <= sent + SLACK
    told = await _tell_watchers(lane, member)
    ended, seen = _end_of(lane, line), list(lane.seen)
    if not line.closed:
        lane.eof_received()
        await _settled(member)
    assert not line.aborted, "a request failed"
    answers = line.take()
    lane.connection_lost(None)
    assert not list(crowd)
    state = digest(member.store)
    writes = sum(request.method in (b"PUT", b"POST", b"DELETE") for request in lane.seen)
    assert len(member.commands) <= writes
    assert state == EMPTY or writes or told
    return Result(seen, ended, answers, state)


async def _tell_watchers(lane: Http1Connection, member: Member) -> bool:
    """Let the watches that end with an event have one; whether there was any."""
    told = False
    for _ in range(MOST_WATCHES):
        if lane._state is not State.STREAM:
            break
        told = True
        member.store.set(b"/1/w", b"told", now=NOW)
        await _settled(member)
    return told


def _end_of(lane: Http1Connection, line: FakeTransport) -> str:
    if lane._state is State.STREAM:
        return "watching"
    if line.ended or line.closed:
        return "hung up"
    return "open"


EMPTY = digest(Member().store)
_loop = asyncio.new_event_loop()


def drive(pieces: Sequence[bytes]) -> Result:
    """Send these to a fresh member."""
    with patch.object(execution, "time", StoppedTime):
        return _loop.run_until_complete(_drive(pieces))


def check_stream(stream: Stream) -> None:
    """The same however it is cut, and the same as aiohttp's parser sees it."""
    whole = drive([stream.data])
    pieces = drive(in_pieces(stream.data, stream.cuts))
    assert pieces == whole
    theirs: Parsed = _loop.run_until_complete(parse(stream.data))
    compare(stream.data, whole.seen, whole.ended, theirs)


TARGET = Target("http", STREAMS, check_stream, examples=400)
