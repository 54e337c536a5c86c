"""The campaign's HTTP client. It reports whether a failed request was sent."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from typing import Any, Final
from urllib.parse import urlencode

from tests.harness.clients.http1 import MalformedResponse, Response, ResponseParser
from tests.harness.clients.wire import FORM, request_bytes

CONNECT_SECONDS: Final = 1.0
REQUEST_TIMEOUT_SECONDS: Final = 2.0
"""A client gives up after this time, but the request may still take effect."""


class NotSent(Exception):
    """The request certainly had no effect, usually because the connection failed."""


class NoResponse(Exception):
    """The request was sent but got no complete response, so its outcome is unknown."""


class Connection:
    """Connects to one port on demand, and disconnects after any error."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def request(
        self,
        method: str,
        target: str,
        fields: Mapping[str, object] | None = None,
        timeout: float = REQUEST_TIMEOUT_SECONDS,
    ) -> Response:
        """Sends one request, with `fields` as its form (JSON for v3), and returns the response.

        Raises NotSent or NoResponse.
        """
        await self._open()
        try:
            async with asyncio.timeout(timeout):
                return await self._exchange(method, target, fields)
        except (OSError, EOFError, TimeoutError, MalformedResponse) as error:
            self.close()
            raise NoResponse(f"{type(error).__name__}: {error}") from error
        except BaseException:
            self.close()
            raise

    async def stream(
        self, target: str, timeout: float, fields: Mapping[str, object] | None = None
    ) -> AsyncIterator[Response | bytes]:
        """Yields the response head as a Response without a body, then each line of the body.

        Raises NotSent if it cannot connect, and NoResponse if the connection breaks or is idle for
        `timeout` seconds.
        """
        await self._open()
        assert self._streams is not None
        reader, writer = self._streams
        try:
            writer.write(_encoded("GET" if fields is None else "POST", target, fields))
            parser = ResponseParser("GET")
            head_yielded = False
            done = 0
            while True:
                if parser.head is not None and not head_yielded:
                    head_yielded = True
                    yield Response(parser.head, parser.framing, b"")
                while (end := parser.body.find(b"\n", done)) >= 0:
                    line = bytes(parser.body[done:end])
                    done = end + 1
                    yield line
                if parser.finished:
                    return
                async with asyncio.timeout(timeout):
                    data = await reader.read(1 << 16)
                if not data:
                    raise NoResponse("closed")
                parser.feed(data)
        except (OSError, TimeoutError, MalformedResponse) as error:
            raise NoResponse(f"{type(error).__name__}: {error}") from error
        finally:
            self.close()

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None

    async def _open(self) -> None:
        if self._streams is not None and not self._streams[0].at_eof():
            return
        self.close()
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                self._streams = await asyncio.open_connection("127.0.0.1", self._port)
        except (OSError, TimeoutError) as error:
            raise NotSent(str(error)) from error

    async def _exchange(
        self, method: str, target: str, fields: Mapping[str, object] | None
    ) -> Response:
        assert self._streams is not None
        reader, writer = self._streams
        writer.write(_encoded(method, target, fields))
        parser = ResponseParser(method)
        while not parser.finished:
            data = await reader.read(1 << 16)
            if not data:
                raise EOFError("closed before the response was complete")
            parser.feed(data)
        return parser.response()


def _encoded(method: str, target: str, fields: Mapping[str, object] | None) -> bytes:
    if fields is None:
        return request_bytes(method, target)
    if target.startswith("/v3/"):
        return request_bytes(method, target, {}, json.dumps(fields).encode())
    return request_bytes(method, target, {"Content-Type": FORM}, urlencode(fields).encode())


async def send_request(
    port: int,
    method: str,
    target: str,
    timeout: float = REQUEST_TIMEOUT_SECONDS,
    fields: Mapping[str, object] | None = None,
) -> Response:
    """Sends one request on a new connection. Raises NotSent or NoResponse."""
    connection = Connection(port)
    try:
        return await connection.request(method, target, fields, timeout)
    finally:
        connection.close()


def parsed(response: Response) -> Any:
    """Returns the decoded JSON body."""
    return json.loads(response.body)
