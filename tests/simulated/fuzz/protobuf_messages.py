"""Decodes the same bytes with both of our protobuf decoders, and with Google's."""

import random
from typing import NamedTuple
from unittest.mock import patch

from google.protobuf.message import DecodeError as ReferenceDecodeError
from hypothesis import strategies as st

from tests.harness.samples.protobuf_messages import ALL, REFERENCE_CLASSES, random_message
from tests.simulated.fuzz.mutations import Edit, edited, edits
from tests.simulated.fuzz.target import Target, Wire
from vard_http._protobuf import protobuf
from vard_http._protobuf.protobuf import (
    DecodeError,
    Message,
    decode,
    encode,
    fields,
    is_message,
)


class Encoding(NamedTuple):
    """Holds bytes, and the class of message as which they are decoded."""

    kind: type[Message]
    data: bytes

    def encode(self) -> bytes:
        return ALL.index(self.kind).to_bytes() + self.data

    @classmethod
    def decode(cls, encoded: bytes) -> Encoding:
        return cls(ALL[int.from_bytes(encoded[:1]) % len(ALL)], encoded[1:])


def check_encoding(encoding: Encoding) -> None:
    """Checks that the decoders agree, and that a decoded message survives being encoded."""
    kind, data = encoding
    message = _outcome(kind, data)
    with patch.dict(protobuf._ordered_decoders, {kind: _reject}):
        assert message == _outcome(kind, data), "the ordered and the general decoder differ"
    reference = _reference_encoding(kind, data)
    if isinstance(message, str):
        # Like etcd, we reject a known field of another wire type, which Google's codec skips.
        assert reference is None or "wrong wireType" in message, message
        return
    encoded = encode(message)
    assert encode(decode(kind, encoded)) == encoded
    # Google's codec also rejects invalid UTF-8, overlong tags and groups that do not match.
    if reference is not None and kind not in _WITH_MESSAGES_IN_ONEOF:
        assert _reference_encoding(kind, encoded) == reference


def _outcome(kind: type[Message], data: bytes) -> Message | str:
    try:
        return decode(kind, data)
    except DecodeError as error:
        return str(error)


def _reject(*_: object) -> None:
    raise DecodeError


def _reference_encoding(kind: type[Message], data: bytes) -> bytes | None:
    """Returns the known fields as Google's codec encodes them, or None if it rejects `data`."""
    try:
        message = REFERENCE_CLASSES[kind.__name__].FromString(data)
    except ReferenceDecodeError:
        return None
    message.DiscardUnknownFields()
    return message.SerializeToString(deterministic=True)


def _has_message_in_oneof(kind: type[Message]) -> bool:
    nested = [field for field in fields(kind) if is_message(field.kind)]
    return any(field.name in kind.ONEOF for field in nested) or any(
        _has_message_in_oneof(field.kind) for field in nested
    )


_WITH_MESSAGES_IN_ONEOF = frozenset(filter(_has_message_in_oneof, ALL))
"""If such a message occurs twice, etcd keeps the last, and Google's codec merges both."""


def _encoding(kind: type[Message], seed: int, parts: int, changes: list[Edit]) -> Encoding:
    """Returns random messages, which a decoder merges into one, with edits."""
    rng = random.Random(seed)
    data = b"".join(encode(random_message(kind, rng)) for _ in range(parts))
    return Encoding(kind, edited(data, changes))


_ENCODINGS = st.builds(_encoding, st.sampled_from(ALL), st.integers(), st.integers(1, 2), edits())
_WIRE = Wire(Encoding.encode, Encoding.decode, ("vard_http._protobuf.protobuf",))
TARGET = Target("protobuf", _ENCODINGS, check_encoding, 500, _WIRE)
