"""Handles the connections of vard's clients, with timeouts and backpressure.

vard is the key-value store of the Verdi project (docs/internals/vard-protocol.md).
"""

import asyncio
from typing import Final, cast

from vard_http._api.vard.codec import (
    LENGTH_PREFIX_BYTES,
    MAX_FRAME_BYTES,
    FrameError,
    parse_client_id,
    parse_request,
    take_frame,
)
from vard_http._api.vard.requests import RequestProposer
from vard_http._listener import ConnectionLimiter
from vard_http._listener.addresses import remote_host
from vard_http._replica import ServerReplica
from vard_http._util import system
from vard_http._util.logger import Logger

log = Logger("vard")

MAX_PENDING_REQUESTS: Final = 64
"""Limits the requests that one connection may have in flight."""

MAX_FRAMES_PER_BATCH: Final = 64
"""After this many frames, a connection yields to the event loop."""

MAX_BUFFERED_BYTES: Final = LENGTH_PREFIX_BYTES + MAX_FRAME_BYTES
"""Reading pauses above this size, at which the buffer must contain a complete frame."""

CLIENT_TIMEOUT_SECONDS: Final = 10.0
"""A client has this long to send its ID, to complete a frame, or to read its responses."""


class VardServer:
    """Holds the state that all sessions share. `sessions` is keyed by client ID."""

    def __init__(
        self,
        replica: ServerReplica,
        limiter: ConnectionLimiter,
        timeout: float = CLIENT_TIMEOUT_SECONDS,
    ) -> None:
        self.requests = RequestProposer(replica)
        self.limiter = limiter
        self.timeout = timeout
        self.sessions: dict[bytes, VardSession] = {}

    def make_session(self) -> VardSession:
        """Returns the asyncio protocol for a new connection."""
        return VardSession(self)


class VardSession(asyncio.Protocol):
    """Reads the requests of one connection and writes the responses.

    As in vard, it closes the connection on invalid input and when the client stops sending.
    """

    def __init__(self, server: VardServer) -> None:
        self._server = server
        self._client_id: bytes | None = None
        self._made_progress = False
        """Records whether the client has completed a frame or read since the last reservation."""
        self._buffer = bytearray()
        self._transport: asyncio.Transport | None = None
        self._pending = 0
        self._writing_paused = False
        self._processing = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._update_reservation()
        if not self._server.limiter.admit(self, remote_host(transport)):
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        server = self._server
        server.limiter.remove(self)
        server.limiter.memory.release(self)
        if self._client_id is not None and server.sessions.get(self._client_id) is self:
            del server.sessions[self._client_id]

    def pause_writing(self) -> None:
        self._writing_paused = True
        self._update_reservation()

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._made_progress = True
        self._process_frames()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        self._process_frames()
        if self._buffer and self._accepts_requests:
            self._send_quick_ack()

    def abort(self) -> None:
        """Closes the connection immediately, even if requests are pending."""
        if self._transport is not None:
            self._transport.abort()

    def _send_quick_ack(self) -> None:
        """Makes the kernel acknowledge a partial frame immediately.

        vard's client writes the length and the text separately. Nagle's algorithm holds back the
        text until the length is acknowledged, and a delayed ACK would take 40 ms.
        """
        transport = self._transport
        sock = transport.get_extra_info("socket") if transport is not None else None
        if sock is not None:
            system.acknowledge_now(sock)

    def _process_frames(self) -> None:
        """Handles the buffered frames, as far as the limits on this connection allow."""
        # `_reply` can call this method from within `_handle_frame`.
        if self._processing:
            return
        self._processing = True
        try:
            for _ in range(MAX_FRAMES_PER_BATCH):
                if not self._accepts_requests or (frame := take_frame(self._buffer)) is None:
                    break
                self._handle_frame(frame)
            else:
                asyncio.get_running_loop().call_soon(self._process_frames)
        except FrameError as error:
            log.debug("closing a vard connection after invalid input", reason=str(error))
            self.abort()
        except Exception:
            log.exception("a request failed")
            self.abort()
        finally:
            self._processing = False
        if self._transport is not None:
            if len(self._buffer) <= MAX_BUFFERED_BYTES:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()
            self._update_reservation()

    @property
    def _accepts_requests(self) -> bool:
        is_open = self._transport is not None and not self._transport.is_closing()
        return is_open and self._pending < MAX_PENDING_REQUESTS and not self._writing_paused

    def _handle_frame(self, frame: bytes) -> None:
        self._made_progress = True
        server = self._server
        if self._client_id is None:
            self._client_id = parse_client_id(frame)
            previous = server.sessions.get(self._client_id)
            server.sessions[self._client_id] = self
            # A client's new connection replaces its old one.
            if previous is not None:
                previous.abort()
        else:
            request = parse_request(frame)
            self._pending += 1
            server.requests.submit(self._client_id, request, self._reply)

    def _reply(self, frame: bytes | None) -> None:
        self._pending -= 1
        if self._transport is None:
            return
        if frame is None:
            # The protocol has no response for an unknown outcome.
            self.abort()
            return
        if frame and not self._transport.is_closing():
            self._transport.write(frame)
        if self._buffer:
            self._process_frames()

    def _update_reservation(self) -> None:
        """Reserves the buffered bytes, with a timeout if the connection waits for the client."""
        transport = self._transport
        size = len(self._buffer)
        awaits_client = (
            self._writing_paused or self._client_id is None or (size > 0 and self._accepts_requests)
        )
        size += transport.get_write_buffer_size() if transport is not None else 0
        timeout = self._server.timeout if awaits_client else None
        self._server.limiter.memory.reserve(
            self, size, timeout, restart_timeout=self._made_progress
        )
        self._made_progress = False
