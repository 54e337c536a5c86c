"""Feeds the same bytes to the built-in listener alone, and to one that hands over to aiohttp.

Both must send the same responses, leave the same data, and close the connection or not alike. That
also holds if the client half-closes or leaves before it has any response.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import NamedTuple
from unittest.mock import patch

from aiohttp import web
from hypothesis import strategies as st

from tests.harness.clients.http1 import ResponseParser
from tests.harness.in_process.http_api import FakeTransport
from tests.harness.in_process.v2_snapshots import digest
from tests.simulated.fuzz.http_handover_requests import VALID_STREAMS
from tests.simulated.fuzz.http_requests import STREAMS
from tests.simulated.fuzz.member import NOW, ROUTES, Member, StoppedTime, service_of
from tests.simulated.fuzz.mutations import Stream, in_pieces
from tests.simulated.fuzz.target import Target
from vard_http._api.aiohttp_app.app import make_app
from vard_http._api.aiohttp_app.server import AiohttpProtocol, HandoverHandler
from vard_http._api.http.handler import ClientHandler
from vard_http._api.v2 import execution
from vard_http._listener import ConnectionLimiter, Http1Connection
from vard_http._listener.http1_handover import Http1Handover
from vard_http._listener.http1_writer import State

ENDINGS = ("waits", "half-closes", "leaves")
"""Lists what the client does right after its last byte."""

IGNORED_HEADERS = {"content-length", "date", "server", "transfer-encoding"}

MAX_WATCHES = 8

_loop = asyncio.new_event_loop()


class Result(NamedTuple):
    """Holds what a client and the next reader of the store can observe."""

    responses: list
    is_closed: bool
    state: str


class _RecordsMethods:
    """Records the method of each request, which decides whether its response has a body."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.methods = []

    def _serve(self, body):
        self.methods.append(self._head.method.decode())
        super()._serve(body)


class _Builtin(_RecordsMethods, Http1Connection):
    pass


class _Handover(_RecordsMethods, Http1Handover):
    pass


@contextlib.asynccontextmanager
async def _builtin(service, limiter):
    yield _Builtin(ClientHandler(service), limiter)


@contextlib.asynccontextmanager
async def _with_aiohttp(service, limiter):
    runner = web.AppRunner(make_app(service), handler_cancellation=True)
    await runner.setup()
    try:
        yield _Handover(HandoverHandler(service), limiter, partial(AiohttpProtocol, runner.server))
        assert not runner.server.connections
    finally:
        await runner.cleanup()


async def _settle(member):
    """Runs until nothing is left to do."""
    while member.apply_pending() or _loop._ready:  # noqa: ASYNC110 - no event says this
        await asyncio.sleep(0)


async def _drive(serving, pieces, ending):
    member = Member()
    service = service_of(member)
    service.mount(*ROUTES)
    limiter = ConnectionLimiter()
    transport = FakeTransport()
    async with serving(service, limiter) as connection:
        connection.connection_made(transport)
        for piece in pieces:
            await _settle(member)
            if not transport.closed:
                connection.data_received(piece)
        if ending == "waits":
            await _settle(member)
            for _ in range(MAX_WATCHES):
                if connection._state is State.STREAM:
                    member.store.set(b"/1/w", b"event", now=NOW)
                    await _settle(member)
        elif ending == "half-closes" and not connection.eof_received():
            transport.close()
        if ending != "leaves":
            await _settle(member)
        is_closed = transport.closed or transport.ended
        assert not transport.aborted, "a request failed"
        responses = _parse(transport.take(), connection.methods)
        connection.connection_lost(None)
        await _settle(member)
    assert not list(limiter)
    assert limiter.memory.used_bytes - limiter.memory.abandoned.size == 0
    assert member.store.watchers == 0
    if ending == "leaves":
        return Result([], True, digest(member.store))
    return Result(responses, is_closed, digest(member.store))


def _parse(data, methods):
    """Returns the responses in `data`, without what the servers may do differently."""
    responses = []
    for method in [*methods, "GET"]:  # The last is for the response to an invalid head.
        parser = ResponseParser(method)
        parser.feed(data)
        head = parser.head
        if head is None:
            return [*responses, data]
        headers = sorted(each for each in head.headers if each[0].lower() not in IGNORED_HEADERS)
        status = (head.version, head.status, head.reason)
        responses.append((parser.interim, status, headers, bytes(parser.body), parser.finished))
        data = parser.leftover
    return [*responses, data]


def _has_unknown_expectation(pieces):
    """Returns whether a client that waits gets a 417, which closes the connection.

    If the client has left first, a read is skipped and closes nothing. So it depends on the timing
    whether the writes behind it are executed, and no response has told the client either way.
    """
    *responses, _ = _loop.run_until_complete(_drive(_builtin, pieces, "waits")).responses
    return any(status == 417 for _, (_, status, _), *_ in responses)


def check(case: tuple[Stream, str]) -> None:
    stream, ending = case
    pieces = in_pieces(stream.data, stream.cuts)
    with patch.object(execution, "clocks", StoppedTime):
        expected = _loop.run_until_complete(_drive(_builtin, pieces, ending))
        actual = _loop.run_until_complete(_drive(_with_aiohttp, pieces, ending))
        if actual != expected and ending == "leaves" and _has_unknown_expectation(pieces):
            return
    assert actual == expected, f"\n{actual}\nis not\n{expected}"


INPUTS = st.tuples(STREAMS | VALID_STREAMS, st.sampled_from(ENDINGS))

TARGET = Target("http-handover", INPUTS, check, examples=300)
