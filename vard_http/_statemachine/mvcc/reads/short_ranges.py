"""Encodes the responses of a Txn with many short Ranges straight from their rows.

Messages and a deferred field for each Range would cost three times as much, and a fetch each.
"""

from collections.abc import Iterator
from functools import cache
from typing import Final

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode, varint
from vard_http._protobuf.tags import tag_of
from vard_http._statemachine.mvcc.keys.readers import Pause, Reader
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import size_of
from vard_http._statemachine.mvcc.reads.deferred import (
    BATCH_BYTES,
    Deferred,
    batch_slices,
    read_all,
)

MIN_SHORT_RANGES: Final = 8
"""Fewer Ranges save less than it costs to stream their response."""

_RANGE_TAG: Final = tag_of(pb.ResponseOp, "response_range")
_KVS_TAG: Final = tag_of(pb.RangeResponse, "kvs")

type _Operation = tuple[bytes, list[int], bytes]
"""A ResponseOp as the bytes before its KeyValues, their stamps, and the bytes after them."""


class DeferredRanges(Deferred):
    """Stands in for all ResponseOps of such a Txn."""

    def __init__(self, revision: int) -> None:
        self._header = encode(pb.RangeResponse(pb.ResponseHeader(revision=revision)))
        self._operations: list[_Operation] = []
        self._sizes: list[int] = []

    def add(self, stamps: list[int], count: int, more: bool) -> bool:
        """Adds the result of a Range. Returns False instead if that exceeds one batch."""
        tail = _encode_tail(count, more)
        rest = len(tail)
        for stamp in stamps:
            kv_bytes = size_of(stamp)
            rest += len(_KVS_TAG) + len(varint(kv_bytes)) + kv_bytes
        if rest > BATCH_BYTES:
            return False
        head = _RANGE_TAG + varint(len(self._header) + rest) + self._header
        size = len(head) + rest
        self._operations.append((head, stamps, tail))
        self._sizes.append(size)
        self.count += 1
        self.size += len(varint(size)) + size
        return True

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        for batch in batch_slices(self._sizes):
            if batch.start:
                yield Pause.SLICE
            operations = self._operations[batch]
            needed = [stamp for _, stamps, _ in operations for stamp in stamps]
            # A variable would keep the values while the client does not read.
            yield _encode_operations(operations, (yield from read_all(revisions, reader, needed)))


@cache
def _encode_tail(count: int, more: bool) -> bytes:
    return encode(pb.RangeResponse(more=more, count=count))


def _encode_operations(operations: list[_Operation], kvs: list[bytes]) -> list[bytes]:
    remaining = iter(kvs)
    encoded = []
    for head, stamps, tail in operations:
        parts = [head]
        for _ in stamps:
            kv = next(remaining)
            parts += (_KVS_TAG, varint(len(kv)), kv)
        parts.append(tail)
        encoded.append(b"".join(parts))
    return encoded
