"""Sends frames to a WebSocket whose handler echoes each message.

The result is compared with a direct reading of RFC 6455, which shares no code with wsproto.
"""

import asyncio
import codecs
import itertools
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from hypothesis import strategies as st
from structlog.testing import capture_logs

from tests.harness.in_process.http_api import FakeTransport
from tests.simulated.fuzz.mutations import CUTS, Stream, in_pieces, mutated
from tests.simulated.fuzz.target import Target, Wire
from vard_http._listener import ConnectionLimiter
from vard_http._listener.websocket import WebSocket
from vard_http._listener.websocket_connection import WebSocketConnection

MAX_MESSAGE_BYTES = 5000
"""This is more than the connection parses at once, and less than an input can have."""

# The opcodes, and the flags in a frame's first and second byte (RFC 6455 5.2).
CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
FINAL = 0x80
RESERVED = 0x70
MASKED = 0x80

MAX_SHORT_LENGTH = 125
"""The second byte holds a length up to this. It is also the limit for control frames."""
LENGTH_BYTES = {126: 2, 127: 8}
"""These values of the second byte announce a length of so many bytes."""


class Frame(NamedTuple):
    """Holds a frame's first byte, its unmasked payload, and its masking key if it has one."""

    first: int
    payload: bytes
    key: bytes

    @property
    def opcode(self) -> int:
        return self.first & ~(FINAL | RESERVED)

    def encode(self) -> bytes:
        size = len(self.payload)
        flag = MASKED if self.key else 0
        if size <= MAX_SHORT_LENGTH:
            length = bytes((flag | size,))
        else:
            length = bytes((flag | 126,)) + size.to_bytes(LENGTH_BYTES[126])
        return bytes((self.first,)) + length + self.key + _masked(self.payload, self.key)


def _masked(payload: bytes, key: bytes) -> bytes:
    return bytes(map(int.__xor__, payload, itertools.cycle(key))) if key else payload


def _frames(data: bytes) -> Iterator[Frame]:
    """Yields frames up to the first that is incomplete, or whose length is not minimal."""
    while len(data) >= 2:
        size = data[1] & ~MASKED
        key_start = 2 + LENGTH_BYTES.get(size, 0)
        if size in LENGTH_BYTES:
            shorter_limit = MAX_SHORT_LENGTH if size == 126 else 0xFFFF
            size = int.from_bytes(data[2:key_start])
            if size <= shorter_limit:
                return
        start = key_start + (4 if data[1] & MASKED else 0)
        if len(data) < start + size:
            return
        key = data[key_start:start]
        yield Frame(data[0], _masked(data[start : start + size], key), key)
        data = data[start + size :]


class Expected(NamedTuple):
    """Holds the messages and pings before the end of the valid input, and whether it must close."""

    messages: list[bytes]
    pings: list[bytes]
    closes: bool


def _expected(data: bytes) -> Expected:
    messages = []
    pings = []
    fragments: list[Frame] = []
    for frame in _frames(data):
        if not _may_follow(frame, fragments):
            return Expected(messages, pings, closes=True)
        if frame.opcode == PING:
            pings.append(frame.payload)
        elif frame.opcode != PONG:
            fragments.append(frame)
            if frame.first & FINAL:
                messages.append(b"".join(fragment.payload for fragment in fragments))
                fragments = []
    return Expected(messages, pings, closes=False)


def _may_follow(frame: Frame, fragments: Sequence[Frame]) -> bool:
    """Returns whether the connection may stay open after `frame`, given an unfinished message."""
    if frame.first & RESERVED or not frame.key:
        return False
    is_final = bool(frame.first & FINAL)
    if frame.opcode in (PING, PONG):
        return is_final and len(frame.payload) <= MAX_SHORT_LENGTH
    if frame.opcode not in ((CONTINUATION,) if fragments else (TEXT, BINARY)):
        return False
    parts = (*fragments, frame)
    message = b"".join(part.payload for part in parts)
    if parts[0].opcode == TEXT:
        try:
            codecs.getincrementaldecoder("utf-8")().decode(message, is_final)
        except UnicodeDecodeError:
            return False
    return len(message) <= MAX_MESSAGE_BYTES


async def _echo(pieces: Sequence[bytes]) -> tuple[list[bytes], list[Frame]]:
    """Returns the messages that the handler received, and the frames that the server sent."""
    received = []

    async def handle(websocket: WebSocket) -> None:
        while (message := await websocket.receive()) is not None:
            received.append(message)
            await websocket.send(message, last=True)

    limiter = ConnectionLimiter()
    transport = FakeTransport()
    connection = WebSocketConnection(limiter, MAX_MESSAGE_BYTES)
    connection.connection_made(transport)
    serving = asyncio.create_task(connection.serve(handle))
    for piece in pieces:
        connection.data_received(piece)
        while connection._readable.is_set() and not serving.done():  # noqa: ASYNC110 - no event
            await asyncio.sleep(0)
        assert transport.reading or transport.closed, "the connection has stopped reading"
    assert not transport.aborted
    sent = list(_frames(transport.take()))
    connection.connection_lost(None)
    await asyncio.wait([serving])
    assert serving.cancelled() or serving.exception() is None
    assert limiter.memory.used_bytes == 0
    return received, sent


def check_stream(stream: Stream) -> None:
    """Checks that exactly the valid messages and pings get responses, and invalid input a close."""
    with capture_logs() as logs:
        received, sent = asyncio.run(_echo(in_pieces(*stream)))
    assert not logs
    expected = _expected(stream.data)
    assert received == expected.messages
    echoes = [message.decode(errors="replace").encode() for message in received]
    assert [frame.payload for frame in sent if frame.opcode == TEXT] == echoes
    assert [frame.payload for frame in sent if frame.opcode == PONG] == expected.pings
    opcodes = [frame.opcode for frame in sent]
    assert CLOSE not in opcodes[:-1]
    if expected.closes:
        assert opcodes[-1:] == [CLOSE]
    elif b"".join(frame.encode() for frame in _frames(stream.data)) == stream.data:
        # Only an incomplete frame may be rejected early.
        assert CLOSE not in opcodes


_first_bytes = st.sampled_from(
    (
        *(FINAL | opcode for opcode in (TEXT, BINARY, CONTINUATION, PING, PONG, CLOSE)),
        TEXT,
        BINARY,
        CONTINUATION,
    )
)
# The short payloads include the two halves of a character, and the close code 1000 with a reason.
_payloads = st.one_of(
    st.binary(max_size=4),
    st.sampled_from((b"{}", b"\xc3", b"\xa9", b"\x03\xe8bye")),
    st.sampled_from((MAX_SHORT_LENGTH, MAX_MESSAGE_BYTES)).flatmap(
        lambda limit: st.sampled_from((b"x" * limit, b"x" * (limit + 1)))
    ),
)
_valid = st.lists(
    st.builds(Frame, _first_bytes, _payloads, st.sampled_from((b"mask", bytes(4)))), max_size=6
)
_data = mutated(_valid.map(lambda frames: b"".join(map(Frame.encode, frames))), max_edits=2)

_WIRE = Wire(
    Stream.encode,
    Stream.decode,
    ("vard_http._listener.websocket_connection", "wsproto.frame_protocol"),
)
TARGET = Target("websocket", st.builds(Stream, _data, CUTS), check_stream, 300, _WIRE)
