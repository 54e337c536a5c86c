"""Multiplexes streams on an HTTP/2 connection.

The socket is always read, and the connection's window is always reopened. Only a stream's own
window holds the server back, so a call that nobody reads delays no other.
"""

import asyncio
from typing import Any, Final, cast

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error, NoAvailableStreamIDError
from h2.settings import SettingCodes

from vard_http._dial.errors import describe_error
from vard_http._dial.grpc.settings import ChannelSettings
from vard_http._dial.grpc.status import CallFailed, Code, failure_in
from vard_http._dial.grpc.stream import Stream

_CONNECTION_WINDOW_BYTES: Final = 1 << 30
_FRAME_BYTES: Final = 1 << 14  # Every server accepts frames of this size.
_WRITE_BUFFER_BYTES: Final = 1 << 16
_PING_PAYLOAD: Final = bytes(8)  # HTTP/2 requires eight bytes, with any content.


class _Http2(H2Connection):
    def _receive_goaway_frame(self, frame: Any) -> tuple[list[Any], list[events.Event]]:
        """Keeps the connection open, unlike h2: a stopping server still completes its calls."""
        event = events.ConnectionTerminated()
        event.last_stream_id = frame.last_stream_id
        event.additional_data = frame.additional_data
        return [], [event]


class Connection(asyncio.Protocol):
    _transport: asyncio.Transport

    def __init__(self, settings: ChannelSettings) -> None:
        self.handshake_ended = asyncio.Event()
        self.close_reason = ""  # Once it is set, no new stream is opened.
        self.lost_by: Exception | None = None
        self._settings = settings
        self._http2 = _Http2(H2Configuration(header_encoding="latin-1"))
        self._loop = asyncio.get_running_loop()
        self._open: dict[int, Stream] = {}
        # These two are ordered sets.
        self._queued: dict[Stream, None] = {}
        self._sending: dict[Stream, None] = {}
        self._paused = False
        self._flush_scheduled = False
        self._heard_at = self._loop.time()
        self._keepalive: asyncio.Task[None] | None = None

    def start(self, stream: Stream) -> None:
        """Opens a stream, as soon as the server's limit allows."""
        if self.close_reason:
            self.end(stream, CallFailed(Code.UNAVAILABLE, self.close_reason, sent=False))
        else:
            self._queued[stream] = None
            self._flush_soon()

    def send(self, stream: Stream) -> None:
        """Sends what has been added to `stream.unsent`, and a half-close."""
        if stream.id in self._open:
            self._sending[stream] = None
            self._flush_soon()

    def reopen_window(self, stream: Stream, unread_bytes: int) -> None:
        """Lets the server send until a window's worth is unread. Small updates are put off."""
        increment = stream.used_window - unread_bytes
        if increment > self._settings.window_bytes // 4 and not stream.ended:
            stream.used_window -= increment
            self._http2.increment_flow_control_window(increment, stream.id)
            self._flush_soon()

    def end(self, stream: Stream, failure: CallFailed | None) -> None:
        """Ends a stream, unless it has ended. What it has received can still be read."""
        if stream.ended:
            return
        stream.ended = True
        stream.failure = failure
        stream.unsent.clear()
        stream.note_progress()
        self._queued.pop(stream, None)
        self._sending.pop(stream, None)
        if self._open.pop(stream.id, None) and not self._transport.is_closing():
            state = self._http2.streams.get(stream.id)
            if state is not None and not state.closed:
                self._http2.reset_stream(stream.id, ErrorCodes.CANCEL)
            self._flush_soon()

    def close(self, reason: str) -> None:
        """Fails all streams."""
        if not self._transport.is_closing():
            self._transport.abort()
        self._refuse_streams(reason)
        streams, self._open = self._open, {}
        for stream in streams.values():
            self.end(stream, CallFailed(Code.UNAVAILABLE, self.close_reason))
        if self._keepalive is not None:
            self._keepalive.cancel()
        self.handshake_ended.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(_WRITE_BUFFER_BYTES)
        self._http2.initiate_connection()
        self._http2.update_settings(
            {
                SettingCodes.ENABLE_PUSH: 0,
                SettingCodes.INITIAL_WINDOW_SIZE: self._settings.window_bytes,
            }
        )
        self._flush()

    def connection_lost(self, error: Exception | None) -> None:
        self.lost_by = error
        self.close(describe_error(error) if error else "the server closed the connection")

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._heard_at = self._loop.time()  # A ping may be waiting behind data that is flowing.
        self._flush_soon()

    def data_received(self, data: bytes) -> None:
        self._heard_at = self._loop.time()
        try:
            for event in self._http2.receive_data(data):
                self._handle(event)
        except H2Error as error:
            self.close(f"the server does not speak valid HTTP/2: {error}")
        self._flush_soon()

    def _handle(self, event: events.Event) -> None:
        if isinstance(event, events.RemoteSettingsChanged):
            self.handshake_ended.set()
        elif isinstance(event, events.ConnectionTerminated):
            detail = (event.additional_data or b"").decode(errors="replace")
            reason = "the server is closing the connection"
            self._refuse_streams(f"{reason}: {detail!r}" if detail else reason)
            for unseen in [s for s in self._open.values() if s.id > (event.last_stream_id or 0)]:
                self.end(unseen, CallFailed(Code.UNAVAILABLE, self.close_reason, sent=False))
        elif stream := self._open.get(getattr(event, "stream_id", 0)):
            self._handle_for_stream(stream, event)
            stream.note_progress()

    def _handle_for_stream(self, stream: Stream, event: events.Event) -> None:
        if isinstance(event, events.DataReceived):
            stream.received += event.data
            stream.used_window += event.flow_controlled_length
        elif isinstance(event, events.ResponseReceived | events.TrailersReceived):
            stream.metadata |= {str(name): str(value) for name, value in event.headers}
            if not stream.metadata.get("content-type", "").startswith("application/grpc"):
                self.end(stream, failure_in(stream.metadata))  # such as a proxy's error page
        elif isinstance(event, events.StreamEnded):
            self.end(stream, failure_in(stream.metadata))
        elif isinstance(event, events.StreamReset):
            text = f"the server reset the stream (HTTP/2 error {event.error_code})"
            sent = event.error_code != ErrorCodes.REFUSED_STREAM
            self.end(stream, CallFailed(Code.UNAVAILABLE, text, sent=sent))

    def _refuse_streams(self, reason: str) -> None:
        self.close_reason = self.close_reason or reason
        for stream in list(self._queued):
            self.end(stream, CallFailed(Code.UNAVAILABLE, self.close_reason, sent=False))

    def _flush_soon(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_scheduled = False
        if self._transport.is_closing():
            return
        if self.close_reason and not self._open:
            self.close(self.close_reason)
            return
        used = _CONNECTION_WINDOW_BYTES - self._http2.inbound_flow_control_window
        if used > _CONNECTION_WINDOW_BYTES // 2:
            self._http2.increment_flow_control_window(used)
        self._open_queued()
        if not self._paused and self._send_round():
            self._flush_soon()
        if data := self._http2.data_to_send():
            self._transport.write(data)

    def _open_queued(self) -> None:
        while self._queued and len(self._open) < self._http2.remote_settings.max_concurrent_streams:
            stream = next(iter(self._queued))
            try:
                stream.id = self._http2.get_next_available_stream_id()
            except NoAvailableStreamIDError:
                self._refuse_streams("the connection has used up its stream IDs")
                return
            del self._queued[stream]
            self._open[stream.id] = stream
            self._http2.send_headers(stream.id, stream.headers)
            stream.note_progress()
            if stream.unsent or stream.half_closed:
                self._sending[stream] = None
        interval = self._settings.keepalive_seconds
        if interval and self._open and (self._keepalive is None or self._keepalive.done()):
            self._keepalive = self._loop.create_task(self._keep_alive(interval))

    def _send_round(self) -> bool:
        """Gives streams a frame each, in turn. Returns whether any could send."""
        budget = _WRITE_BUFFER_BYTES
        for stream in list(self._sending):
            window = self._http2.local_flow_control_window(stream.id)
            if window < min(1, len(stream.unsent)):  # A half-close needs no window.
                continue
            data = bytes(stream.unsent[: min(window, _FRAME_BYTES)])
            del stream.unsent[: len(data)]
            self._http2.send_data(stream.id, data, stream.half_closed and not stream.unsent)
            stream.note_progress()
            del self._sending[stream]
            if stream.unsent:
                self._sending[stream] = None
            budget -= len(data)
            if budget <= 0:
                break
        return budget < _WRITE_BUFFER_BYTES

    async def _keep_alive(self, interval: float) -> None:
        """Pings a silent server while there are calls. Without one, etcd counts a ping as abuse."""
        timeout = self._settings.keepalive_timeout_seconds
        while self._open:
            silent_since = self._heard_at
            await asyncio.sleep(silent_since + interval - self._loop.time())
            if self._heard_at != silent_since or not self._open:
                continue
            self._http2.ping(_PING_PAYLOAD)
            self._flush()
            await asyncio.sleep(timeout or interval)
            if timeout and self._heard_at == silent_since:
                self.close("the server did not respond to a ping")
