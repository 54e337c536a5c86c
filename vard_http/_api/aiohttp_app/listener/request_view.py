"""Presents a request that the listener has read as aiohttp's server would."""

import asyncio
from typing import Any

from aiohttp import EMPTY_PAYLOAD, HttpVersion, StreamReader, web
from aiohttp.http import RawRequestMessage
from yarl import URL

from vard_http._api.aiohttp_app.conversion import decode, request_headers_of
from vard_http._api.aiohttp_app.internals import ProtocolStandIn
from vard_http._api.aiohttp_app.listener.stream_writer import ListenerStream
from vard_http._api.http.calls import Body
from vard_http._listener import BrokenBody, Head, Http1Connection, ResponseWriter
from vard_http._listener.body import BrokenBodyError, ReadPart
from vard_http._listener.http1 import all_fields


class RequestView:
    """Constructs aiohttp's request, and feeds its `content`."""

    def __init__(
        self, request: web.Request, body: Body, stream: ListenerStream, limit: int
    ) -> None:
        """`limit` is how much of the body the listener has read. With 0, nobody may read it."""
        self.routed_request = request
        """The request, or the clone of it, that the exchange's destination was found for."""
        self.body = body if limit else b""
        self.limit = limit
        self.stream = stream
        self._wants_more: asyncio.Event | None = None
        self._feeder: asyncio.Task[None] | None = None

    def construct(
        self, head: Head, client: ResponseWriter, task: Any, state: dict[Any, Any]
    ) -> None:
        protocol: Any = ProtocolStandIn(self.stream, self._resume)
        web.Request.__init__(
            self.routed_request,
            _message_of(head, is_http1=isinstance(client, Http1Connection)),
            self._payload(protocol),
            protocol,
            self.stream,
            task,
            asyncio.get_running_loop(),
            client_max_size=self.limit,
            state=state,
            remote=client.address or None,
        )

    def close(self) -> None:
        del self.routed_request
        if self._feeder is not None:
            self._feeder.cancel()

    def _payload(self, protocol: Any) -> StreamReader:
        body = self.body
        if body == b"":
            return EMPTY_PAYLOAD
        loop = asyncio.get_running_loop()
        payload = StreamReader(protocol, 1, loop=loop)
        if isinstance(body, BrokenBody):
            payload.set_exception(web.RequestPayloadError(body.error))
        elif not isinstance(body, bytes):
            self._feeder = loop.create_task(self._feed(payload, body))
        elif len(body) > self.limit:
            payload.set_exception(web.HTTPRequestEntityTooLarge(self.limit))
        else:
            payload.feed_data(body)
            payload.feed_eof()
        return payload

    async def _feed(self, payload: StreamReader, read_part: ReadPart) -> None:
        """Passes on the body of a duplex request, each part after the one before has been read."""
        self._wants_more = asyncio.Event()
        try:
            while part := await read_part():
                self._wants_more.clear()
                payload.feed_data(part)
                await self._wants_more.wait()
        except BrokenBodyError as error:
            payload.set_exception(error.with_traceback(None))
        else:
            payload.feed_eof()

    def _resume(self) -> None:
        if self._wants_more is not None:
            self._wants_more.set()


def _message_of(head: Head, *, is_http1: bool) -> RawRequestMessage:
    fields = head.fields
    target = decode(head.target)
    return RawRequestMessage(
        method=decode(head.method),
        path=target,
        version=HttpVersion(1, min(head.minor, 1)) if is_http1 else HttpVersion(2, 0),
        headers=request_headers_of(fields.block),
        raw_headers=tuple(all_fields(fields.block)),
        should_close=not fields.keep_alive,
        compression=None,
        upgrade=False,
        chunked=fields.length is None,
        url=_url_of(target),
    )


def _url_of(target: str) -> URL:
    """Returns the path and the query of a target. As in Go, a `#` is a character like any other."""
    path, _, query = target.partition("?")
    if not path.startswith("/") and "://" in path:
        path = "/" + path.partition("://")[2].partition("/")[2]
    return URL.build(path=path, query_string=query, encoded=True)
