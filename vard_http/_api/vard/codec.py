"""Parses and encodes the frames of vard's protocol, without any I/O.

It follows vard's Shim.ml and VarDSerialization.ml. A frame is a 4-byte little-endian length
followed by ASCII text. A client's first frame is its ID, and each later one is a request such as
`1 PUT key value -`. The server sends only responses.

vard is the key-value store of the Verdi project (docs/internals/vard-protocol.md).
"""

import re
from typing import Final, cast

import msgspec

from vard_http._statemachine.vard_sessions import (
    MAX_VALUE_BYTES,
    Operation,
    Output,
    Rejection,
)

MAX_FRAME_BYTES: Final = MAX_VALUE_BYTES
"""vard forwards a request in a single datagram, which cannot be larger than this."""

MAX_REQUEST_NUMBER: Final = 2**62 - 1
"""This is OCaml's max_int. vard itself exits on a larger number."""

LENGTH_PREFIX_BYTES: Final = 4
_CLIENT_ID: Final = re.compile(rb"[0-9a-f]{12}4[0-9a-f]{3}[89ab][0-9a-f]{15}")
"""Matches the hex digits of a version 4 UUID."""
_WORD: Final = rb"([/A-Za-z0-9]+|-)"
_REQUEST: Final = re.compile(
    rb"0*([0-9]{1,19}) (GET|PUT|DEL|CAS|CAD) +%b +%b +%b[^/A-Za-z0-9]*" % (_WORD, _WORD, _WORD)
)
"""Matches the request number, the operation, the key and two arguments."""
_WHITESPACE: Final = b" \t\n\f\r"
_NO_VALUE: Final = b"-"

_REJECTION_REASONS: Final = {
    Rejection.DIRECTORY: b"it is a directory",
    Rejection.BELOW_A_KEY: b"a part of its path is a key",
    Rejection.FOREIGN_VALUE: b"its value has characters that this protocol does not know",
}


class FrameError(ValueError):
    """Raised for input that violates the protocol. The connection cannot continue."""


class Request(msgspec.Struct, frozen=True):
    """A Request is VarD.v's `input` together with its request number.

    For a CAS, an `expected` of None means that the key must not exist. The fields are the last
    fields of a ClientRequest, in the same order.
    """

    number: int
    operation: Operation
    key: bytes
    value: bytes = b""
    expected: bytes | None = None


def take_frame(buffer: bytearray) -> bytes | None:
    """Removes the next frame from `buffer` and returns it, or None if it is incomplete.

    Raises FrameError if the frame is too large.
    """
    if len(buffer) < LENGTH_PREFIX_BYTES:
        return None
    end = LENGTH_PREFIX_BYTES + int.from_bytes(buffer[:LENGTH_PREFIX_BYTES], "little")
    if end > LENGTH_PREFIX_BYTES + MAX_FRAME_BYTES:
        raise FrameError(f"a frame of {end - LENGTH_PREFIX_BYTES} bytes is too large")
    if len(buffer) < end:
        return None
    frame = bytes(buffer[LENGTH_PREFIX_BYTES:end])
    del buffer[:end]
    return frame


def parse_client_id(frame: bytes) -> bytes:
    """Returns the 16 bytes of the client ID in a first frame. Raises FrameError."""
    if not _CLIENT_ID.fullmatch(frame):
        raise FrameError("the client ID is not a version 4 UUID")
    return bytes.fromhex(frame.decode())


def parse_request(frame: bytes) -> Request:
    """Parses a request. Raises FrameError.

    vard ignores the rest of a request that it cannot parse, so a CAS could write a truncated value.
    This function rejects such a request.
    """
    match = _REQUEST.fullmatch(frame.strip(_WHITESPACE))
    if match is None:
        raise FrameError("not a request")
    digits, name, key, first, second = match.groups()
    number = int(digits)
    if number > MAX_REQUEST_NUMBER:
        raise FrameError("the request number is too large")
    operation = cast(Operation, name.decode().lower())
    if operation == "put":
        return Request(number, operation, key, first)
    if operation == "cas":
        return Request(number, operation, key, second, None if first == _NO_VALUE else first)
    if operation == "cad":
        return Request(number, operation, key, expected=first)
    return Request(number, operation, key)


def encode_response(number: int, output: Output) -> bytes:
    """Returns the frame for a request that was applied, or that the store rejected."""
    if output.rejection is not Rejection.NONE:
        return encode_error(number, output.key, _REJECTION_REASONS[output.rejection])
    value = _NO_VALUE if output.value is None else output.value
    old = _NO_VALUE if output.old is None else output.old
    return _frame(b"Response %d %b %b %b" % (number, output.key, value, old))


def encode_not_leader(number: int) -> bytes:
    """Returns the frame that says that this member is not the leader and nothing was applied."""
    return _frame(b"NotLeader %d" % number)


def encode_error(number: int, key: bytes, reason: bytes) -> bytes:
    """Returns a frame that says why a request was rejected.

    vard has no such frame. Its clients fail to parse it, print it and raise an exception.
    """
    return _frame(b"Error %d %b: %b" % (number, key, reason))


def _frame(text: bytes) -> bytes:
    return len(text).to_bytes(LENGTH_PREFIX_BYTES, "little") + text
