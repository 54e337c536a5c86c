"""Encodes and decodes the frames that peers exchange after the handshake.

A frame is a 4-byte big-endian length, followed by a msgpack array of Raft messages. The receiver of
a stream (stream.py) also sends frames that hold an integer: the offset that it acknowledges.
A frame that holds a map is a query or its reply (queries.py).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from vard_http._util.sizes import MAX_MESSAGE_BYTES
from vard_http.raft import CONFIGURATION, AnyMessage, AppendEntries, InstallSnapshot, decode_data
from vard_http.raft.messages import Number

MAX_FRAME_BYTES = MAX_MESSAGE_BYTES
"""A large message always gets a frame of its own."""

_LENGTH_BYTES = 4


class Query(msgspec.Struct, tag=True, gc=False):
    """Stands for a POST to the peer port. The sender chooses `number` to match the reply."""

    number: Number
    path: bytes
    body: bytes


class Reply(msgspec.Struct, tag=True, gc=False):
    number: Number
    status: int
    body: bytes


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[AnyMessage] | int | Query | Reply)


class FrameError(Exception):
    """The received bytes are not a frame that a correct peer could have sent."""


def encode_frame(content: Sequence[AnyMessage] | Query | Reply) -> bytearray:
    """Returns one frame that holds `content`."""
    # Encoding behind the length saves a copy of entries that may have megabytes.
    frame = bytearray(_LENGTH_BYTES)
    _encoder.encode_into(content, frame, _LENGTH_BYTES)
    frame[:_LENGTH_BYTES] = (len(frame) - _LENGTH_BYTES).to_bytes(_LENGTH_BYTES, "big")
    return frame


class SharedFrames:
    """Encodes a message once for all the peers that it is sent to in a row."""

    _message: AnyMessage | None = None
    _frame: bytearray

    def frame_of(self, message: AnyMessage) -> bytearray:
        """Returns the frame of a single message. The caller must not change it."""
        # The followers' messages hold the same Entry objects, so this compares none of their data.
        if message != self._message:
            self._frame = encode_frame((message,))
            self._message = message
        return self._frame


def encode_acknowledgement(offset: int) -> bytes:
    body = _encoder.encode(offset)
    return len(body).to_bytes(_LENGTH_BYTES, "big") + body


class FrameDecoder:
    """Converts a byte stream into messages, and buffers incomplete frames."""

    def __init__(self, handlers: Mapping[type, Callable[[Any], None]] | None = None) -> None:
        """Starts with an empty buffer.

        A frame that holds no Raft messages goes to the handler of its type: `int`, `Query` or
        `Reply`. Without one, it is invalid.
        """
        self._buffer = bytearray()
        self._handlers = handlers or {}

    @property
    def is_within_frame(self) -> bool:
        return bool(self._buffer)

    def feed(self, data: bytes) -> Iterator[AnyMessage]:
        """Yields the messages of all frames that `data` completes. Raises FrameError."""
        buffer = self._buffer
        if not buffer:
            size = len(data) - _LENGTH_BYTES
            if 0 < size <= MAX_FRAME_BYTES and size == int.from_bytes(data[:_LENGTH_BYTES], "big"):
                # Most reads hold exactly one frame, which needs no buffering.
                yield from self._decode(memoryview(data)[_LENGTH_BYTES:])
                return
        buffer += data
        start = 0
        while len(buffer) - start >= _LENGTH_BYTES:
            body_start = start + _LENGTH_BYTES
            size = int.from_bytes(buffer[start:body_start], "big")
            if size > MAX_FRAME_BYTES:
                raise FrameError(f"a frame of {size} bytes is too large")
            end = body_start + size
            if len(buffer) < end:
                break
            with memoryview(buffer)[body_start:end] as frame:
                messages = self._decode(frame)
            yield from messages
            start = end
        del buffer[:start]

    def _decode(self, frame: memoryview) -> list[AnyMessage]:
        """Decodes and validates the body of one frame. Raises FrameError."""
        try:
            content = _decoder.decode(frame)
            if type(content) is list:
                for message in content:
                    _check(message)
                return content
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise FrameError(str(error)) from error
        except RecursionError:
            # msgspec skips unknown fields recursively, however deeply they are nested.
            raise FrameError("a message is nested too deeply") from None
        if (handler := self._handlers.get(type(content))) is None:
            raise FrameError(f"this connection carries no frame of type {type(content).__name__}")
        handler(content)
        return []


def _check(message: AnyMessage) -> None:
    """Raises FrameError if the fields of `message` contradict each other.

    The leader decides what is in the log, but no message may produce a log that Raft could not have
    produced.
    """
    if type(message) is AppendEntries:
        index = message.prev_log_index
        term = message.prev_log_term
        for entry in message.entries:
            index += 1
            if entry.index != index or entry.term < term:
                raise FrameError("entries are out of order")
            term = entry.term
            if entry.kind == CONFIGURATION and not decode_data(entry.data).configuration.voters:
                raise FrameError("a configuration has no voters")
        if term > message.term:
            raise FrameError("an entry has a higher term than its message")
    elif type(message) is InstallSnapshot:
        meta = message.meta
        if not (meta.index and meta.term <= message.term and meta.configuration.voters):
            raise FrameError("the snapshot metadata is invalid")
