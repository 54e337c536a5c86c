"""The clients that are connected by vard's protocol, one session for each."""

import asyncio
import contextlib
import socket
from typing import Final, cast

import structlog

from vard_http.net import ConnectionLimiter
from vard_http.replica import ServerReplica
from vard_http.vard.codec import (
    MAX_FRAME_BYTES,
    FrameError,
    parse_client_id,
    parse_request,
    take_frame,
)
from vard_http.vard.requests import RequestProposer

log = structlog.get_logger("vard")

MAX_PENDING_REQUESTS: Final = 64
"""Requests of one connection that are on their way at a time."""

MAX_FRAMES_PER_BATCH: Final = 64
"""Requests of one connection that are taken in before others get their turn."""

MAX_BUFFERED_BYTES: Final = 4 + MAX_FRAME_BYTES
"""Bytes that may wait; a whole frame is among more of them."""

CLIENT_TIMEOUT_SECONDS: Final = 10.0
"""Seconds in which a client has to say its id, to finish a frame, and to read what it is sent."""


class VardServer:
    """Serves vard's clients, who are in a `crowd`; `named` has the sessions by client."""

    def __init__(
        self,
        node: ServerReplica,
        limiter: ConnectionLimiter,
        timeout: float = CLIENT_TIMEOUT_SECONDS,
    ) -> None:
        self.requests = RequestProposer(node)
        self.limiter = limiter
        self.timeout = timeout
        self.sessions: dict[bytes, Session] = {}

    def make_session(self) -> "Session":
        """A protocol for a connection that comes in."""
        return Session(self)


class Session(asyncio.Protocol):
    """Reads requests and writes answers.

    As in vard it ends at anything that is not understood, and when the client sends no more.
    """

    def __init__(self, clients: VardServer) -> None:
        self._clients = clients
        self._client: bytes | None = None
        self._went_on = False
        """Whether the client has finished a frame, or read, since the crowd last heard of it."""
        self._buffer = bytearray()
        self._transport: asyncio.Transport | None = None
        self._waiting = 0
        self._paused = False
        self._working = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._note_held()
        if not self._clients.limiter.admit(self):
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        clients = self._clients
        clients.limiter.remove(self)
        clients.limiter.memory.release(self)
        if self._client is not None and clients.sessions.get(self._client) is self:
            del clients.sessions[self._client]

    def pause_writing(self) -> None:
        self._paused = True
        self._note_held()

    def resume_writing(self) -> None:
        self._paused = False
        self._went_on = True
        self._work()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        self._work()
        if self._buffer and self._has_room:
            self._acknowledge()

    def abort(self) -> None:
        """Close at once, whatever is under way."""
        if self._transport is not None:
            self._transport.abort()

    def _acknowledge(self) -> None:
        """Have the kernel confirm the part of a frame that is here.

        vard's own client sends the length and then the text, which its kernel holds back until the
        length is confirmed; ours would take 40 ms for that.
        """
        transport = self._transport
        sock = transport.get_extra_info("socket") if transport is not None else None
        if sock is not None:
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def _work(self) -> None:
        """Take in the frames that are here, as far as there is room for their requests."""
        if self._working:
            return
        self._working = True
        try:
            for _ in range(MAX_FRAMES_PER_BATCH):
                if not self._has_room or (frame := take_frame(self._buffer)) is None:
                    break
                self._take(frame)
            else:
                asyncio.get_running_loop().call_soon(self._work)
        except FrameError as error:
            log.debug("a client is disconnected", reason=str(error))
            self.abort()
        except Exception:
            log.exception("a request failed")
            self.abort()
        finally:
            self._working = False
        if self._transport is not None:
            if len(self._buffer) <= MAX_BUFFERED_BYTES:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()
            self._note_held()

    @property
    def _has_room(self) -> bool:
        is_open = self._transport is not None and not self._transport.is_closing()
        return is_open and self._waiting < MAX_PENDING_REQUESTS and not self._paused

    def _take(self, frame: bytes) -> None:
        self._went_on = True
        clients = self._clients
        if self._client is None:
            self._client = parse_client_id(frame)
            before = clients.sessions.get(self._client)
            clients.sessions[self._client] = self
            if before is not None:
                before.abort()
        else:
            request = parse_request(frame)
            self._waiting += 1
            clients.requests.submit(self._client, request, self._reply)

    def _reply(self, frame: bytes | None) -> None:
        self._waiting -= 1
        if self._transport is None:
            return
        if frame is None:
            self.abort()
            return
        if frame:
            self._transport.write(frame)
        if self._buffer:
            self._work()

    def _note_held(self) -> None:
        """Tell the crowd what is kept for the client, and until when it has to go on, if it has."""
        transport, size = self._transport, len(self._buffer)
        owes = self._paused or self._client is None or (size > 0 and self._has_room)
        size += transport.get_write_buffer_size() if transport is not None else 0
        patience = self._clients.timeout if owes else None
        self._clients.limiter.memory.reserve(self, size, patience, restart_timeout=self._went_on)
        self._went_on = False
