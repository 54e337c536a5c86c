"""A response whose values are still in the store.

Applying an entry reads no value for its response. It notes what is to be read, and at which moment.
Only the member that has the client goes on, after the entry, and in slices:

1. `open` keeps that moment readable. It has to be called before the next sweep.
2. `select` finds the keys of the ranges. After it the size of the response is known.
3. `read` puts the values into the message; or a large response is sent as they are read.
4. `close` lets the rows go.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple, TypeVar

from vard_http.v3.mvcc.deferred import Deferred, DeferredValues
from vard_http.v3.mvcc.ranges import Selection, is_single_key_read
from vard_http.v3.mvcc.readers import Pause, Reader
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.stamps import start_of
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message

_RANGES_PER_SLICE: Final = 2
"""Ranges of a transaction that are begun in one slice; those of a lock are two."""

M = TypeVar("M", bound=Message)


class _Range(NamedTuple):
    """A range that sees the rows whose stamps are below `bound`."""

    request: pb.RangeRequest
    bound: int
    response: pb.RangeResponse


class _Field(NamedTuple):
    message: Message
    name: str
    deferred: Deferred


class PendingResponse:
    """Collects what a response has to read, and then reads it."""

    message: Message
    _reader: Reader

    def __init__(self, revisions: Revisions, revision: int) -> None:
        """`revision` is the oldest that is needed, unless a range asks for an older one."""
        self._revisions = revisions
        self._revision = revision
        self._ranges: list[_Range] = []
        self._fields: list[_Field] = []

    # While the response is made.

    def add_range(self, request: pb.RangeRequest, bound: int, revision: int) -> pb.RangeResponse:
        """Note a range, and return its response, which has `revision` in its header.

        A request for the newest revision sees the rows whose stamps are below `bound`.
        """
        if request.revision > 0:
            self._revision = min(self._revision, request.revision)
            bound = start_of(request.revision + 1)
        response = pb.RangeResponse(header=pb.ResponseHeader(revision=revision))
        if not is_single_key_read(request) or bound < self._revisions.end:
            self._ranges.append(_Range(request, bound, response))
        elif (item := self._revisions.get_live(request.key)) is not None:
            # The fast path for one key as it is now: the index has its row at once.
            response.count = 1
            self.defer(response, "kvs", DeferredValues((item.last,)))
        return response

    def defer(self, message: Message, name: str, deferred: Deferred) -> None:
        """Put `deferred` into a field of the response, or of a message within it."""
        if deferred.count:
            setattr(message, name, deferred)
            self._fields.append(_Field(message, name, deferred))

    def wrap(self, message: M) -> "M | PendingResponse":
        """Return the outcome for the whole response: itself, if there is nothing to be read."""
        self.message = message
        return self if self._ranges or self._fields else message

    # On the member that has the client. All that reads raises StatusError.

    def open(self) -> None:
        self._reader = self._revisions.readers.open(self._revision)

    def select(self) -> Iterator[Pause]:
        for number, (request, bound, response) in enumerate(self._ranges):
            if number and not number % _RANGES_PER_SLICE:
                yield Pause.SLICE
            selection = Selection(self._revisions, self._reader, request, bound)
            yield from selection.run()
            response.count, response.more = selection.count, selection.more
            self.defer(response, "kvs", selection.values)

    @property
    def size(self) -> int:
        """The bytes that are still to be read."""
        return sum(field.deferred.size for field in self._fields)

    @property
    def count(self) -> int:
        """The KeyValues or events that are still to be read."""
        return sum(field.deferred.count for field in self._fields)

    def read(self) -> Iterator[Pause]:
        """Put the values into the message, one field after the other."""
        while self._fields:
            message, name, deferred = self._fields[-1]
            values: list[bytes] = []
            for batch in self.batches(deferred):
                if isinstance(batch, Pause):
                    yield batch
                else:
                    values += batch
            is_single = isinstance(message, pb.PutResponse)
            setattr(message, name, values[0] if is_single else values)
            self._fields.pop()

    def batches(self, deferred: Deferred) -> Iterator[list[bytes] | Pause]:
        """Read one field of the message without keeping its values."""
        return deferred.batches(self._revisions, self._reader)

    def close(self) -> None:
        self._reader.close()
