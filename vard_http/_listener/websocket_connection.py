"""`WebSocket` for a connection that the built-in listener has upgraded.

wsproto parses and builds the frames. Reading pauses while a message waits for the handler or the
client does not read, and all buffered bytes count towards the memory budget.
"""

import asyncio
import codecs
from collections.abc import Awaitable, Callable
from typing import Final, cast

from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import CloseConnection, Event, Message, Ping, TextMessage
from wsproto.frame_protocol import CloseReason

from vard_http._listener.addresses import remote_host
from vard_http._listener.connection import LINGER_SECONDS
from vard_http._listener.handler import BODY_TIMEOUT_SECONDS
from vard_http._listener.limits import ConnectionLimiter, UpgradedProtocol
from vard_http._listener.websocket import WebSocket
from vard_http._util.logger import Logger

log = Logger("wire")

FEED_BYTES: Final = 4096
"""The event loop runs after this many bytes were parsed, which may be hundreds of frames."""


class WebSocketConnection(UpgradedProtocol):
    """Exchanges messages of at most `max_message_bytes`. `limiter` already counts it."""

    def __init__(
        self, limiter: ConnectionLimiter, max_message_bytes: int, head_bytes: int = 0
    ) -> None:
        """Prepares a WebSocket that has no transport yet.

        `head_bytes` is the memory of the upgrade request, which the handler keeps.
        """
        self._head_bytes = head_bytes
        self._limiter = limiter
        self._address = ""
        self._max_message_bytes = max_message_bytes
        self._transport: asyncio.Transport | None = None
        self._frames = Connection(ConnectionType.SERVER)
        self._unparsed = bytearray()
        self._message = bytearray()
        """Collects the fragments of the message that is being received."""
        self._readable = asyncio.Event()
        self._writable = asyncio.Event()
        self._writable.set()
        # A part of a message may end in the middle of a character.
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._task: asyncio.Task[None] | None = None

    async def serve(self, handle: Callable[[WebSocket], Awaitable[None]]) -> None:
        """Runs `handle`, then closes the connection. It is cancelled if the connection is lost."""
        self._task = asyncio.current_task()
        try:
            await handle(self)
        except ConnectionError:
            self.abort()
        except Exception:
            log.exception("a request failed")
            self._close(CloseReason.INTERNAL_ERROR)
        else:
            self._close(CloseReason.NORMAL_CLOSURE)
        finally:
            self._head_bytes = 0
            self._update_reservation()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.resume_reading()
        self._address = remote_host(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._limiter.remove(self)
        self._limiter.memory.release(self)
        if self._task is not None:
            self._task.cancel()
            self._task = None  # A cancelled task keeps its frames, which refer to this object.

    def data_received(self, data: bytes) -> None:
        if not self._is_open:
            return
        self._unparsed += data
        self._readable.set()
        if len(self._unparsed) > FEED_BYTES and self._transport is not None:
            self._transport.pause_reading()
        self._update_reservation(progressed=len(data) > FEED_BYTES)

    def pause_writing(self) -> None:
        self._writable.clear()
        self._update_reservation()

    def resume_writing(self) -> None:
        self._writable.set()
        self._update_reservation(progressed=True)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    async def receive(self) -> bytes | None:
        """Implements `WebSocket.receive`."""
        while self._is_open:
            event = next(self._frames.events(), None)
            if event is None:
                await self._feed_parser()
            elif (message := self._handle_event(event)) is not None:
                return message
        return None

    async def send(self, part: bytes, *, last: bool) -> None:
        """Implements `WebSocket.send`."""
        if not self._is_open:
            raise ConnectionResetError("the WebSocket is closed")
        self._write(TextMessage(self._decoder.decode(part, last), message_finished=last))
        del part  # The transport has a copy, which the budget counts.
        await self._writable.wait()

    @property
    def _is_open(self) -> bool:
        transport = self._transport
        is_connected = transport is not None and not transport.is_closing()
        return is_connected and self._frames.state is ConnectionState.OPEN

    async def _feed_parser(self) -> None:
        """Waits for more bytes, and passes some of them to the parser."""
        await asyncio.sleep(0)
        # Each ping adds a pong to the output, so input waits while the client does not read.
        await self._writable.wait()
        if not self._unparsed and self._transport is not None:
            self._transport.resume_reading()
            self._readable.clear()
            self._update_reservation()
            await self._readable.wait()
        if self._is_open:
            self._frames.receive_data(bytes(self._unparsed[:FEED_BYTES]))
            del self._unparsed[:FEED_BYTES]

    def _handle_event(self, event: Event) -> bytes | None:
        """Handles a frame, or a part of one. Returns the message that it completes, if any."""
        if isinstance(event, Ping):
            self._write(event.response())
        elif isinstance(event, CloseConnection):
            # wsproto also reports an invalid frame like this, with the code to close with.
            self._close(event.code)
        elif isinstance(event, Message):
            data = event.data
            self._message += data.encode() if isinstance(data, str) else data
            if len(self._message) > self._max_message_bytes:
                self._close(CloseReason.MESSAGE_TOO_BIG)
            elif event.message_finished:
                message = bytes(self._message)
                self._message.clear()
                self._update_reservation(progressed=True)
                return message
        return None

    def _write(self, event: Event) -> None:
        assert self._transport is not None
        self._transport.write(self._frames.send(event))
        if not self._writable.is_set():
            self._update_reservation()

    def _close(self, code: int) -> None:
        """Sends a close frame, and closes the connection once the client had time to read it."""
        transport = self._transport
        has_sent_close = self._frames.state in (
            ConnectionState.LOCAL_CLOSING,
            ConnectionState.CLOSED,
        )
        if transport is None or transport.is_closing() or has_sent_close:
            return
        self._write(CloseConnection(code))
        self._unparsed.clear()
        self._message.clear()
        if self._frames.state is ConnectionState.CLOSED:  # The client has sent its close frame.
            transport.close()
            return
        # Closing a socket with unread input causes a reset, so input is discarded meanwhile.
        transport.resume_reading()
        if transport.can_write_eof():
            transport.write_eof()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, transport.close)

    def _update_reservation(self, *, progressed: bool = False) -> None:
        """Reports the buffered bytes. A client may pause within a message as long as in a body."""
        transport = self._transport
        if transport is None:
            return
        size = self._head_bytes + len(self._unparsed) + len(self._message)
        if not self._writable.is_set():
            size += transport.get_write_buffer_size()
        awaits_client = self._message and not self._readable.is_set()
        timeout = BODY_TIMEOUT_SECONDS if awaits_client else None
        self._limiter.memory.reserve(
            self,
            size,
            timeout,
            server_bytes=self._head_bytes,
            progressed=progressed,
            address=self._address,
        )
