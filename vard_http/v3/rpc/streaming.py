"""A large response is encoded while it is sent, as protobuf or as JSON.

A layout is the encoded message with a gap for each field that is still in the store (see
v3/mvcc/deferred.py). The gaps' sizes are known, so gRPC can send the length first, and only one
batch
of values is in memory at a time.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple

from vard_http.v3.mvcc.deferred import Deferred
from vard_http.v3.mvcc.errors import RESOURCE_EXHAUSTED, StatusError
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.pb.jsonpb import to_json
from vard_http.v3.pb.protobuf import Field, Message, decode, encode, fields, is_message, varint
from vard_http.v3.rpc.slices import SliceScheduler

MAX_MESSAGE_BYTES: Final = (1 << 31) - 1
"""The largest message that gRPC can send."""

PART_BYTES: Final = 64 << 10
"""Smaller pieces of a response are joined before they are sent."""


class _Gap(NamedTuple):
    """`render` encodes a batch of values; `separator` stands between two batches."""

    deferred: Deferred
    render: Callable[[list[bytes]], bytes]
    separator: bytes = b""


_Layout = list[bytes | _Gap]


class LargeResponse:
    """An open PendingResponse whose keys are selected. Whoever gets one has to close it."""

    def __init__(self, pending: PendingResponse, slices: SliceScheduler) -> None:
        """Raises StatusError, and closes `pending`, if the message is too large for gRPC."""
        self.slices = slices
        self._pending = pending
        self._layout: _Layout = []
        self.size = _lay_out_protobuf(pending.message, self._layout)
        """The bytes of the message as protobuf."""
        if self.size > MAX_MESSAGE_BYTES:
            pending.close()
            sizes = f"{self.size} vs. {MAX_MESSAGE_BYTES}"
            reason = f"grpc: trying to send message larger than max ({sizes})"
            raise StatusError(RESOURCE_EXHAUSTED, reason)

    def protobuf(self, prefix: bytes) -> Iterator[bytes | Pause]:
        """Yield `prefix` and the message in parts. Raises StatusError."""
        return self._parts([prefix, *self._layout])

    def json(self, prefix: bytes = b"", suffix: bytes = b"") -> Iterator[bytes | Pause]:
        """Yield the message between `prefix` and `suffix` in parts. Raises StatusError."""
        layout: _Layout = [prefix]
        _lay_out_json(self._pending.message, layout)
        return self._parts([*layout, suffix])

    async def read_all(self) -> Any:
        """Read all into memory, for a caller in this process, and close. Raises StatusError."""
        try:
            await self.slices.next_part(self._pending.read())
            return self._pending.message
        finally:
            self.close()

    def close(self) -> None:
        self._pending.close()

    def _parts(self, layout: _Layout) -> Iterator[bytes | Pause]:
        joined: list[bytes] = []
        size = 0
        for piece in self._pieces(layout):
            if isinstance(piece, Pause):
                yield piece
                continue
            joined.append(piece)
            size += len(piece)
            if size >= PART_BYTES:
                part, joined, size = b"".join(joined), [], 0
                yield part
        if size:
            yield b"".join(joined)

    def _pieces(self, layout: _Layout) -> Iterator[bytes | Pause]:
        for item in layout:
            if isinstance(item, bytes):
                yield item
                continue
            separator = b""
            for batch in self._pending.batches(item.deferred):
                if isinstance(batch, Pause):
                    yield batch
                else:
                    yield separator + item.render(batch)
                    separator = item.separator
            yield Pause.SLICE


def _present_fields(message: Message) -> Iterator[tuple[Field, Any]]:
    """Yield the fields that do not have their default, with their values."""
    for field in fields(type(message)):
        value = getattr(message, field.name)
        if value or (field.optional and value is not None):
            yield field, value


def _with_single_field(message: Message, field: Field, value: object) -> Message:
    """Make a message of the same type with one field."""
    return type(message)(**{field.name: value})


def _lay_out_protobuf(message: Message, layout: _Layout) -> int:
    """Append `message` to `layout`; return its size."""
    size = 0
    for field, value in _present_fields(message):
        tag = varint(field.number << 3 | field.wire_type)
        if isinstance(value, Deferred):
            layout.append(_Gap(value, partial(_render_protobuf, tag)))
            size += value.size + value.count * len(tag)
        elif is_message(field.kind):
            for inner in value if field.repeated else (value,):
                # The length comes first, and is known last.
                place = len(layout)
                layout.append(b"")
                inner_size = _lay_out_protobuf(inner, layout)
                layout[place] = head = tag + varint(inner_size)
                size += len(head) + inner_size
        else:
            layout.append(encoded := encode(_with_single_field(message, field, value)))
            size += len(encoded)
    return size


def _render_protobuf(tag: bytes, values: list[bytes]) -> bytes:
    return b"".join([part for value in values for part in (tag, varint(len(value)), value)])


def _lay_out_json(message: Message, layout: _Layout) -> None:
    """Append `message` to `layout`, as jsonpb.to_json would write it."""
    layout.append(b"{")
    for number, (field, value) in enumerate(_present_fields(message)):
        if number:
            layout.append(b",")
        if not (isinstance(value, Deferred) or is_message(field.kind)):
            layout.append(
                to_json(_with_single_field(message, field, value))[1:-1]
            )  # without its braces
            continue
        opening, closing = (b"[", b"]") if field.repeated else (b"", b"")
        layout.append(b'"%b":%b' % (field.name.encode(), opening))
        if isinstance(value, Deferred):
            layout.append(_Gap(value, partial(_render_json, field.kind.kind), b","))
        else:
            for place, inner in enumerate(value if field.repeated else (value,)):
                if place:
                    layout.append(b",")
                _lay_out_json(inner, layout)
        layout.append(closing)
    layout.append(b"}")


def _render_json(kind: type[Message], values: list[bytes]) -> bytes:
    return b",".join([to_json(decode(kind, value)) for value in values])
