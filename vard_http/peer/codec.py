"""Frames between peers: a 4-byte big-endian length, then a msgpack array of messages."""

from collections.abc import Iterator, Sequence

import msgspec

from vard_http.raft import CONFIGURATION, AnyMessage, AppendEntries, InstallSnapshot, decode_data

MAX_FRAME_BYTES = 64 << 20
"""Bytes; the largest form body makes an entry of some 10 MiB, and a chunk of a snapshot may hold an
event with two such values. What is large has a frame of its own."""

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[AnyMessage])


class FrameError(Exception):
    """The bytes are not what a peer would send."""


def encode_frame(messages: Sequence[AnyMessage]) -> bytes:
    """One frame that holds `messages` in order."""
    body = _encoder.encode(messages)
    return len(body).to_bytes(4, "big") + body


class FrameDecoder:
    """Bytes in, messages out; an incomplete frame waits for its rest."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[AnyMessage]:
        """The messages that `data` completes. Raises FrameError."""
        buffer = self._buffer
        if not buffer and 0 < len(data) - 4 == int.from_bytes(data[:4], "big") <= MAX_FRAME_BYTES:
            yield from _decode_frame(data[4:])  # one whole frame, as mostly
            return
        buffer += data
        start = 0
        while len(buffer) - start >= 4:
            size = int.from_bytes(buffer[start : start + 4], "big")
            if size > MAX_FRAME_BYTES:
                raise FrameError(f"a frame of {size} bytes")
            end = start + 4 + size
            if len(buffer) < end:
                break
            yield from _decode_frame(bytes(memoryview(buffer)[start + 4 : end]))
            start = end
        del buffer[:start]


def _decode_frame(frame: bytes) -> list[AnyMessage]:
    """Raises FrameError."""
    try:
        messages = _decoder.decode(frame)
        for message in messages:
            _check(message)
        return messages
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise FrameError(str(error)) from error
    except RecursionError:
        # Fields that this version does not know are skipped, however deep they are.
        raise FrameError("a message is nested too deeply") from None


def _check(message: AnyMessage) -> None:
    """Whether the parts of a message can belong together. Raises FrameError.

    Whoever leads decides what is in the log, but no message may leave one that nobody could have.
    """
    if type(message) is AppendEntries:
        index, term = message.prev_log_index, message.prev_log_term
        for entry in message.entries:
            index += 1
            if entry.index != index or entry.term < term:
                raise FrameError("entries are out of order")
            term = entry.term
            if entry.kind == CONFIGURATION and not decode_data(entry.data).configuration.voters:
                raise FrameError("a configuration has no voters")
        if term > message.term:
            raise FrameError("an entry is of a later term than its leader")
    elif type(message) is InstallSnapshot:
        meta = message.meta
        if not (meta.index and meta.term <= message.term and meta.configuration.voters):
            raise FrameError("a snapshot that nobody can have taken")
