"""Defines PendingResponse, a response whose values have not been read yet.

Applying a log entry reads nothing from the disk for its response. It records what to read, and as
of which point in the store's history. The member that serves the client then finishes the
response in slices, after the entry has been applied:

1. `open` keeps that point readable. It must be called before compacted rows are next deleted.
2. `select` finds the keys of the ranges. After this the size of the response is known.
3. `read` fills the values into the message. A large response is streamed with `batches` instead.
4. `close` allows the rows to be dropped again.

A row is the stored form of one change of a key (rows.py), and its stamp gives its position in the
history (stamps.py).
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message, decode
from vard_http._statemachine.mvcc.keys.readers import Fetch, Pause, Reader
from vard_http._statemachine.mvcc.keys.revisions import PRELOAD_ROWS, Revisions
from vard_http._statemachine.mvcc.keys.stamps import number_of, size_of, start_of
from vard_http._statemachine.mvcc.reads.deferred import (
    BATCH_ROWS,
    Deferred,
    DeferredValues,
    read_all,
)
from vard_http._statemachine.mvcc.reads.ranges import Selection, select_short
from vard_http._statemachine.mvcc.reads.short_ranges import MIN_SHORT_RANGES, DeferredRanges
from vard_http._statemachine.mvcc.slice_budget import OPERATION_KEYS, SliceBudget, Sliced
from vard_http._statemachine.mvcc.validation import (
    LARGE_TXN_OPERATIONS,
    OPERATION_MEMORY_BYTES,
)

_RANGES_PER_SLICE: Final = 2
"""One slice starts this many ranges of a transaction. The Txn that acquires a lock has two."""

MAX_IMMEDIATE_BYTES: Final = 4 << 10
"""A response takes this many bytes of single keys straight from memory. Deferring costs more."""


class UncachedKey(Fetch):
    """Stands for a response that lacks only the KeyValue of its single key.

    This is the fast path for the most common read from the disk, at half the cost of a
    PendingResponse. It opens no reader, so the row may be gone by the time that it is fetched.
    """

    __slots__ = ("_response", "_revisions")

    def __init__(self, revisions: Revisions, stamp: int, response: pb.RangeResponse) -> None:
        super().__init__((number_of(stamp),), size_of(stamp))
        self._revisions = revisions
        self._response = response

    def finish(self, current: Revisions) -> pb.RangeResponse | None:
        """Returns the whole response, or None if the fetch failed or the store was replaced."""
        if self.kvs is None or current is not self._revisions:
            return None
        current.rows.cache(self.numbers[0], self.kvs[0])
        self._response.kvs = self.kvs
        return self._response


class _Range(NamedTuple):
    """Describes a range that is still to be selected from the rows with stamps below `bound`."""

    request: pb.RangeRequest
    bound: int
    response: pb.RangeResponse


class _Field(NamedTuple):
    """Describes a field of `message` that is still to be read."""

    message: Message
    name: str
    deferred: Deferred

    def fill(self, values: list[Any]) -> None:
        # PutResponse.prev_kv is the only deferred field that is not repeated.
        is_single = isinstance(self.message, pb.PutResponse)
        setattr(self.message, self.name, values[0] if is_single else values)


class PendingResponse:
    """Collects the ranges and values that a response needs, and reads them later."""

    message: Message
    """The whole response. `wrap` sets it."""

    _reader: Reader
    """`open` sets this."""

    prepare: Callable[[PendingResponse], Iterator[None]] | None = None
    """A read-only Txn sets this, to evaluate its comparisons and add its ranges in slices."""

    def __init__(self, revisions: Revisions, revision: int, operations: int = 0) -> None:
        """Creates a response that needs no revision before `revision`, unless a range says so.

        `operations` is the size of a Txn that may be large.
        """
        self.is_large_txn = operations > LARGE_TXN_OPERATIONS
        """If this is true, even a message without values has to be encoded in slices."""
        self._operations = operations
        self._revisions = revisions
        self._revision = revision
        self._spare_bytes = MAX_IMMEDIATE_BYTES
        self._ranges: list[_Range] = []
        self._fields: list[_Field] = []
        self._preloads: dict[Deferred, list[int]] = {}
        """The single values of a large Txn form groups. This maps the first to all their stamps."""
        self._last_preload: list[int] = []

    # These methods are called while the request is being applied.

    def add_range(self, request: pb.RangeRequest, bound: int, revision: int) -> pb.RangeResponse:
        """Records a range and returns its unfinished response, with `revision` in the header.

        A request for the latest revision sees the rows whose stamps are below `bound`.
        """
        if request.revision > 0:
            self._revision = min(self._revision, request.revision)
            bound = start_of(request.revision + 1)
        response = pb.RangeResponse(pb.ResponseHeader(revision=revision))
        self._ranges.append(_Range(request, bound, response))
        return response

    def add_key(self, key: bytes, revision: int) -> pb.RangeResponse:
        """Works like `add_range` for the newest value of one key, which needs no selection."""
        response = pb.RangeResponse(pb.ResponseHeader(revision=revision))
        item = self._revisions.get_live(key)
        if item is not None:
            response.count = 1
            kv = self._revisions.cached(item.last)
            if kv is not None and len(kv) <= self._spare_bytes:
                self._spare_bytes -= len(kv)
                response.kvs = [kv]
            else:
                self.defer(response, "kvs", DeferredValues((item.last,)))
        return response

    def add_short_ranges(
        self, response: pb.TxnResponse, reads: list[pb.RangeRequest], bound: int
    ) -> Sliced[bool]:
        """Works like `add_range` for all Ranges of a Txn whose revisions `open` keeps readable.

        Returns False, and adds nothing, unless they are many and all of them are short.
        """
        if len(reads) < MIN_SHORT_RANGES:
            return False
        assert response.header is not None
        ranges = DeferredRanges(response.header.revision)
        budget = SliceBudget()
        for read in reads:
            end = start_of(read.revision + 1) if read.revision > 0 else bound
            short = select_short(self._revisions, read, end)
            if short is None or not ranges.add(*short):
                return False
            if read.range_end:
                budget.spend_on_search(self._revisions.chunks)
            if budget.ends_slice(OPERATION_KEYS):
                yield
        self.defer(response, "responses", ranges)
        return True

    def defer(self, message: Message, name: str, deferred: Deferred) -> None:
        """Puts `deferred` into a field of the response or of a message nested in it."""
        if deferred.count:
            setattr(message, name, deferred)
            self._fields.append(_Field(message, name, deferred))
        if self.is_large_txn and deferred.count == 1 and type(deferred) is DeferredValues:
            if len(self._last_preload) % PRELOAD_ROWS == 0:
                self._last_preload = []
                self._preloads[deferred] = self._last_preload
            self._last_preload += deferred.stamps

    def wrap[M: Message](self, message: M) -> M | PendingResponse:
        """Sets the whole response. Returns `message` if nothing is left to read, or else self."""
        self.message = message
        return self if self._ranges or self._fields or self.is_large_txn else message

    # These methods are called on the member that serves the client. Reads may raise StatusError.

    def open(self, client: str = "") -> None:
        """Prevents the rows that the response needs from being dropped."""
        self._reader = self._revisions.readers.open(self._revision)
        self._reader.client = client
        self._reader.memory_bytes = self._operations * OPERATION_MEMORY_BYTES

    def select(self) -> Iterator[Pause]:
        """Selects the keys of all recorded ranges."""
        if self.prepare is not None:
            self._reader.check()  # Even the first slice may have waited for its turn.
            for _ in self.prepare(self):
                yield Pause.SLICE
                self._reader.check()
        for index, (request, bound, response) in enumerate(self._ranges):
            if index and index % _RANGES_PER_SLICE == 0:
                yield Pause.SLICE
            selection = Selection(self._revisions, self._reader, request, bound)
            yield from selection.run()
            response.count = selection.count
            response.more = selection.more
            self.defer(response, "kvs", selection.values)

    @property
    def size(self) -> int:
        """Returns the number of bytes that are still to be read."""
        return sum(field.deferred.size for field in self._fields)

    @property
    def count(self) -> int:
        """Returns the number of KeyValues or events that are still to be read."""
        return sum(field.deferred.count for field in self._fields)

    @property
    def prefers_streaming(self) -> bool:
        """Returns whether even a response with few values is better not `read`."""
        if self._fields and type(self._fields[0].deferred) is DeferredRanges:
            return True
        return self.is_large_txn

    def read(self) -> Iterator[Pause]:
        """Reads the values into the message. At a pause, the rest may be streamed instead."""
        if len(self._fields) > 1 and self.count <= BATCH_ROWS:
            yield from self._read_stored_values()
        while self._fields:
            field = self._fields[-1]
            values: list[Any] = []
            for batch in self.batches(field.deferred):
                if isinstance(batch, Pause):
                    yield batch
                elif type(field.deferred) is DeferredRanges:
                    values += [decode(pb.ResponseOp, operation) for operation in batch]
                else:
                    values += batch
            self._fields.pop().fill(values)

    def _read_stored_values(self) -> Iterator[Pause]:
        """Reads all DeferredValues together, so that they share their fetches."""
        stamps = []
        stored = []
        others = []
        for field in self._fields:
            if type(field.deferred) is DeferredValues:
                stamps += field.deferred.stamps
                stored.append(field)
            else:
                others.append(field)
        kvs = yield from read_all(self._revisions, self._reader, stamps)
        remaining = iter(kvs)
        for field in stored:
            field.fill([*islice(remaining, field.deferred.count)])
        self._fields = others

    def batches(self, deferred: Deferred) -> Iterator[list[bytes] | Pause]:
        """Reads one deferred field in batches, without storing its values in the message."""
        if deferred in self._preloads:
            self._reader.check()
            self._revisions.preload(self._preloads[deferred])
        return deferred.batches(self._revisions, self._reader)

    def close(self) -> None:
        """Allows the rows to be dropped again."""
        self._reader.close()
