"""Lets aiohttp write a response to the member's listener, which frames it as Go would."""

import zlib
from typing import Any, Final, Protocol, cast

import msgspec
from aiohttp import hdrs, web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import SERVER_SOFTWARE
from multidict import CIMultiDict

from vard_http._api.aiohttp_app.body_writer import StreamedBody
from vard_http._api.aiohttp_app.conversion import decode, encode
from vard_http._api.aiohttp_app.internals import WithoutSendfile
from vard_http._listener import ResponseWriter
from vard_http._listener.responses import Response

_FRAMING: Final = (hdrs.CONTENT_LENGTH, hdrs.TRANSFER_ENCODING, hdrs.DATE, hdrs.CONNECTION)
_DEFAULT_TYPE: Final = "application/octet-stream"
_WINDOW_BITS: Final = {"deflate": zlib.MAX_WBITS, "gzip": 16 + zlib.MAX_WBITS}


class Output(StreamedBody, Protocol):
    """Lists what the stream needs of a `ListenerExchange`."""

    client: ResponseWriter
    has_ended: bool

    def send_whole(self, source: Response) -> None: ...

    def send_head(self, source: Response) -> None: ...


class ListenerStream(AbstractStreamWriter, WithoutSendfile):
    """Sends one response. It also stands for the transport, which in HTTP/2 is one stream.

    A response that ends before its headers were due is sent whole.
    """

    chunked = False
    """The listener makes the chunks."""

    def __init__(self, output: Output, *, is_head_request: bool) -> None:
        self.source: Response | None = None
        """The API's response that aiohttp's was made from, if any."""
        self._output = output
        self._is_head_request = is_head_request
        self._head: Response | None = None
        self._has_sent_head = False
        self._omitted_body: bytes | bytearray = b""
        self._closes = False
        self._compressor: zlib._Compress | None = None

    def describe(self, response: web.StreamResponse, source: Response | None) -> None:
        """Notes what aiohttp does not pass to its writer, but the listener needs for the head."""
        self.source = source
        self._closes = response.keep_alive is False
        is_apis = source is not None and isinstance(response, web.Response)
        if self._is_head_request and is_apis:
            body = cast(web.Response, response).body
            self._omitted_body = body if isinstance(body, bytes | bytearray) else b""

    @property
    def head(self) -> Response:
        """Returns the status and the headers of a response that has been prepared."""
        assert self._head is not None
        return self._head

    async def write_headers(self, status_line: str, headers: CIMultiDict[str]) -> None:
        _, status, reason = status_line.split(" ", 2)
        closes = self._closes or headers.get(hdrs.CONNECTION) == "close"
        block, sniffed_type = self._serialize(headers.copy())
        self._head = Response(
            int(status),
            block,
            cors=False,  # Those headers are among the others already.
            close=closes,
            sniffed_type=sniffed_type,
            reason=encode(reason),
        )

    def _serialize(self, headers: CIMultiDict[str]) -> tuple[bytes, bytes]:
        """Returns the header lines without those that aiohttp has added, and the sniffed type."""
        source = self.source
        own_lines = b"" if source is None else source.block
        for name in _FRAMING:
            is_only_length = name == hdrs.CONTENT_LENGTH and self._is_head_request and not source
            if encode(f"{name}: ") not in own_lines and not is_only_length:
                headers.popall(name, None)
        if headers.get(hdrs.SERVER) == SERVER_SOFTWARE:
            del headers[hdrs.SERVER]
        sniffed_type = b""
        if source is not None and b"Content-Type: " not in own_lines:
            unchanged_type = decode(source.sniffed_type) or _DEFAULT_TYPE
            if headers.get(hdrs.CONTENT_TYPE) == unchanged_type:
                del headers[hdrs.CONTENT_TYPE]
                sniffed_type = source.sniffed_type
        text = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
        if not text.count("\r") == text.count("\n") == len(headers) or "\0" in text:
            raise ValueError("a header contains a line break or a null byte")
        return encode(text), sniffed_type

    @property
    def _has_body(self) -> bool:
        return not (self._is_head_request or self.head.status in (204, 304))

    def send_headers(self) -> None:
        if self._has_body and not self._has_sent_head:
            self._has_sent_head = True
            self._output.send_head(self.head)

    async def write(self, chunk: bytes | bytearray | memoryview, *, drain: bool = True) -> None:
        if self._head is None:
            return  # This is aiohttp's "100 Continue", which the listener has sent already.
        self.send_headers()
        if self._output.disconnected:
            self._output.end()  # The writes that are pipelined behind this response still follow.
            raise ConnectionResetError("the client has left, or the response has ended")
        if self._has_body:
            self._output.send(self._encoded(chunk, zlib.Z_SYNC_FLUSH))
        if drain:
            await self.drain()

    async def drain(self) -> None:
        if self._has_sent_head and self._output.write_paused:
            await self._output.drained()

    async def write_eof(self, chunk: bytes = b"") -> None:
        chunk = self._encoded(chunk, zlib.Z_FINISH)
        if self._has_sent_head:
            self._output.end(chunk)
        else:
            body = chunk if self._has_body else self._omitted_body
            self._output.send_whole(msgspec.structs.replace(self.head, body=body))

    def _encoded(self, chunk: bytes | bytearray | memoryview, flush: int) -> bytes:
        if self._compressor is not None:
            chunk = self._compressor.compress(chunk) + self._compressor.flush(flush)
        self.output_size += len(chunk)
        return chunk if isinstance(chunk, bytes) else bytes(chunk)

    def enable_chunking(self) -> None:
        """Does nothing, because the listener decides that."""

    def enable_compression(self, encoding: str = "deflate", strategy: int | None = None) -> None:
        strategy = zlib.Z_DEFAULT_STRATEGY if strategy is None else strategy
        self._compressor = zlib.compressobj(wbits=_WINDOW_BITS[encoding], strategy=strategy)

    # The transport.

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        value = self._output.client.get_extra_info(name)
        return default if value is None else value

    def is_closing(self) -> bool:
        return self._output.disconnected

    def abort(self) -> None:
        self._output.abort()

    close = abort
