"""Encodes a large response while it is being sent, as protobuf or as JSON.

It first builds a layout: the encoded message, with a gap for each field whose values are still in
the store (`mvcc.reads.deferred`). The sizes of the gaps are known, so gRPC can send the message
length first. Only one batch of values is in memory at a time.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple

from vard_http._protobuf.jsonpb import encoded_to_json, to_json
from vard_http._protobuf.messages import ResponseHeader, ResponseOp
from vard_http._protobuf.protobuf import Field, Message, encode, fields, is_message, varint
from vard_http._replica.slices import SliceScheduler
from vard_http._statemachine.mvcc.errors import RESOURCE_EXHAUSTED, StatusError
from vard_http._statemachine.mvcc.keys.readers import Fetch, Pause
from vard_http._statemachine.mvcc.reads.deferred import Deferred
from vard_http._statemachine.mvcc.reads.pending import PendingResponse
from vard_http._statemachine.mvcc.slice_budget import (
    OPERATION_KEYS,
    SliceBudget,
    Sliced,
    run_all,
)
from vard_http._util import clocks

MAX_MESSAGE_BYTES: Final = (1 << 31) - 1
"""gRPC cannot send a larger message."""

PART_BYTES: Final = 64 << 10
"""Small pieces of a response are joined into parts of at least this size."""


class _Gap(NamedTuple):
    """Stands for deferred values. `render` encodes a batch, and `separator` joins batches."""

    deferred: Deferred
    render: Callable[[list[bytes]], bytes]
    separator: bytes = b""


type _Layout = list[bytes | _Gap]


def lay_out_in_slices(message: Message) -> Generator[Pause, None, tuple[_Layout, int]]:
    """Returns the layout and the size of a message with too many fields for one step."""
    layout: _Layout = []
    slices = _lay_out_protobuf(message, layout, SliceBudget())
    while True:
        try:
            next(slices)
        except StopIteration as end:
            return layout, end.value
        yield Pause.SLICE


class LargeResponse:
    """Streams an open PendingResponse whose keys have been selected. Its owner must close it."""

    def __init__(
        self,
        pending: PendingResponse,
        slices: SliceScheduler,
        laid_out: tuple[_Layout, int] | None = None,
    ) -> None:
        """Lays out the response, unless `laid_out` already has its layout.

        Raises StatusError, and closes `pending`, if the message is too large for gRPC.
        """
        self.slices = slices
        self._pending = pending
        self.read_seconds = 0.0
        """Reading and encoding the parts has taken this long so far."""
        self._layout, size = laid_out or run_all(lay_out_in_slices(pending.message))
        self.size = size
        """The message has this many bytes as protobuf."""
        if self.size > MAX_MESSAGE_BYTES:
            pending.close()
            sizes = f"{self.size} vs. {MAX_MESSAGE_BYTES}"
            reason = f"grpc: trying to send message larger than max ({sizes})"
            raise StatusError(RESOURCE_EXHAUSTED, reason)

    def protobuf(self, prefix: bytes) -> Iterator[bytes | Pause]:
        """Yields `prefix` and the encoded message in parts. Raises StatusError."""
        return self._timed(self._parts(chain([prefix], self._layout)))

    def json(self, prefix: bytes = b"", suffix: bytes = b"") -> Iterator[bytes | Pause]:
        """Yields the message as JSON, between `prefix` and `suffix`. Raises StatusError."""
        layout = _lay_out_json(self._pending.message)
        return self._timed(self._parts(chain([prefix], layout, [suffix])))

    async def json_size(self) -> int:
        """Encodes the message as JSON, and keeps only its length. Raises StatusError."""
        sizes = map(_size_or_pause, self.json())
        total = 0
        while (size := await self.slices.next_part(sizes)) is not None:
            total += size
        return total

    async def read_all(self) -> Any:
        """Returns the complete message and closes the response. Raises StatusError."""
        try:
            await self.slices.next_part(self._pending.read())
            return self._pending.message
        finally:
            self.close()

    def close(self) -> None:
        """Releases the reader, which lets compaction continue."""
        self._pending.close()

    def _timed(self, parts: Iterator[bytes | Pause]) -> Iterator[bytes | Pause]:
        """Yields `parts`, and adds the time that they take to `read_seconds`."""
        started_at: float | None = None

        def next_part() -> bytes | Pause | None:
            nonlocal started_at
            if started_at is None:
                started_at = clocks.monotonic()
            part = next(parts, None)
            if not isinstance(part, Fetch):  # The wait for the disk is part of reading.
                self.read_seconds += clocks.monotonic() - started_at
                started_at = None
            return part

        return iter(next_part, None)  # A generator would keep the part that it has yielded.

    def _parts(self, layout: Iterable[bytes | _Gap]) -> Iterator[bytes | Pause]:
        """Yields the pieces of `layout`, joined into parts of about PART_BYTES."""
        joined: list[bytes] = []
        size = 0
        for piece in self._pieces(layout):
            if isinstance(piece, Pause):
                yield piece
                continue
            joined.append(piece)
            size += len(piece)
            del piece
            if size >= PART_BYTES:
                size = 0
                yield _drain(joined, b"".join)
        if size:
            yield _drain(joined, b"".join)

    def _pieces(self, layout: Iterable[bytes | _Gap]) -> Iterator[bytes | Pause]:
        """Yields the bytes of `layout`, filling each gap from the store."""
        for item in layout:
            if isinstance(item, bytes):
                yield item
                continue
            separator = b""
            for batch in self._pending.batches(item.deferred):
                if isinstance(batch, Pause):
                    yield batch
                else:
                    yield separator + _drain(batch, item.render)
                    separator = item.separator
            yield Pause.SLICE


def _size_or_pause(part: bytes | Pause) -> int | Pause:
    return part if isinstance(part, Pause) else len(part)


def _drain(pieces: list[bytes], join: Callable[[list[bytes]], bytes]) -> bytes:
    """Joins and removes `pieces`, so that no generator holds them while it waits for the client."""
    joined = join(pieces)
    pieces.clear()
    return joined


def _is_small_and_complete(message: Message) -> bool:
    """Recognizes the frequent parts of a Txn's response that the faster encoders can handle."""
    if type(message) is not ResponseOp:
        return type(message) is ResponseHeader
    if message.response_put is not None:
        return message.response_put.prev_kv is None
    if message.response_range is not None:
        return not isinstance(message.response_range.kvs, Deferred)
    return message.response_delete_range is not None and not message.response_delete_range.prev_kvs


def _present_fields(message: Message) -> Iterator[tuple[Field, Any]]:
    """Yields the fields that differ from their default, with their values."""
    for field in fields(type(message)):
        value = getattr(message, field.name)
        if value or (field.optional and value is not None):
            yield field, value


def _with_single_field(message: Message, field: Field, value: object) -> Message:
    """Returns a message of the same type in which only `field` is set."""
    return type(message)(**{field.name: value})


def _lay_out_protobuf(message: Message, layout: _Layout, budget: SliceBudget) -> Sliced[int]:
    """Appends `message` to `layout`, and returns its encoded size."""
    if _is_small_and_complete(message):
        encoded = encode(message)
        layout.append(encoded)
        return len(encoded)
    size = 0
    for field, value in _present_fields(message):
        tag = varint(field.tag)
        if isinstance(value, Deferred):
            layout.append(_Gap(value, partial(_render_protobuf, tag)))
            size += value.size + value.count * len(tag)
        elif is_message(field.kind):
            for inner in value if field.repeated else (value,):
                # The length precedes the message but is known only afterwards, so it gets a slot.
                position = len(layout)
                layout.append(b"")
                inner_size = yield from _lay_out_protobuf(inner, layout, budget)
                head = tag + varint(inner_size)
                layout[position] = head
                size += len(head) + inner_size
                if budget.ends_slice(OPERATION_KEYS):
                    yield
        else:
            encoded = encode(_with_single_field(message, field, value))
            layout.append(encoded)
            size += len(encoded)
    return size


def _render_protobuf(tag: bytes, values: list[bytes]) -> bytes:
    """Returns the tag, the length and the bytes of each value."""
    parts = [tag] * (3 * len(values))
    parts[1::3] = map(varint, map(len, values))
    parts[2::3] = values
    return b"".join(parts)


def _lay_out_json(message: Message) -> Iterator[bytes | _Gap]:
    """Yields the layout of `message`, exactly as `jsonpb.to_json` would write it."""
    if _is_small_and_complete(message):
        yield to_json(message)
        return
    yield b"{"
    for number, (field, value) in enumerate(_present_fields(message)):
        if number:
            yield b","
        if not (isinstance(value, Deferred) or is_message(field.kind)):
            as_object = to_json(_with_single_field(message, field, value))
            yield as_object[1:-1]  # The slice removes the braces.
            continue
        opening, closing = (b"[", b"]") if field.repeated else (b"", b"")
        yield b'"%b":%b' % (field.name.encode(), opening)
        if isinstance(value, Deferred):
            kind = field.kind if is_message(field.kind) else field.kind.kind
            yield _Gap(value, partial(_render_json, kind), b",")
        else:
            for position, inner in enumerate(value if field.repeated else (value,)):
                if position:
                    yield b","
                yield from _lay_out_json(inner)
        yield closing
    yield b"}"


def _render_json(kind: type[Message], values: list[bytes]) -> bytes:
    return b",".join([encoded_to_json(kind, value) for value in values])
