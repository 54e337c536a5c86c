"""Sends many conditional writes in few transactions.

A server does not reveal its --max-request-bytes and --max-txn-ops. So the batches start below
etcd's defaults, and are halved from then on whenever one is rejected for its size.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.v3.limits import has_too_many_operations, is_too_large

MAX_BATCH_WRITES: Final = 100
MAX_BATCH_BYTES: Final = 512 << 10
"""These stay below etcd's default limits for a transaction: 128 operations and 1.5 MiB."""

_WRITE_OVERHEAD_BYTES: Final = 50
"""A compare and a put take at most this much in a Txn, in addition to their keys and the value."""

_SMALL_REQUEST_BYTES: Final = 64 << 10
"""If a connection fails during a request below this size, the size is not the cause."""


def size_of_write(key: bytes | str, value: bytes | None) -> int:
    """Estimates a write's share of a request. The key is in the comparison and in the operation."""
    return 2 * len(key) + len(value or b"") + _WRITE_OVERHEAD_BYTES


class Batcher[T]:
    """Divides writes into batches, and remembers the limits that it has met.

    `commit` applies a batch as one transaction, or raises ClientError. If `is_of_one_write` says
    that a single write may have caused an error, the batch's halves are tried to find that write.
    If `is_repeatable`, a large batch whose outcome is unknown is sent again in smaller ones.
    """

    def __init__(
        self,
        commit: Callable[[Sequence[T]], object],
        size_of: Callable[[T], int],
        *,
        max_writes: int = MAX_BATCH_WRITES,
        is_of_one_write: Callable[[ClientError], bool] = lambda _: False,
        is_repeatable: bool = False,
    ) -> None:
        self._commit = commit
        self._size_of = size_of
        self._max_writes = max_writes
        self._max_bytes = MAX_BATCH_BYTES
        self._is_of_one_write = is_of_one_write
        self._is_repeatable = is_repeatable

    def send(self, writes: Sequence[T]) -> Iterator[tuple[Sequence[T], ClientError | None]]:
        """Commits the writes in order, and yields each batch with its error, if any.

        It sends the next batch only when that is asked for, so the caller can stop after an error.
        """
        start = 0
        while start < len(writes):
            batch, size = self._first_batch(writes[start : start + self._max_writes])
            try:
                self._commit(batch)
            except ClientError as error:
                if len(batch) > 1 and self._lower_limits(error, len(batch), size):
                    continue
                if len(batch) > 1 and self._is_of_one_write(error):
                    middle = len(batch) // 2
                    yield from self.send(batch[:middle])
                    yield from self.send(batch[middle:])
                else:
                    yield batch, error
            else:
                yield batch, None
            start += len(batch)

    def _first_batch(self, writes: Sequence[T]) -> tuple[Sequence[T], int]:
        """Returns as many of the writes as fit, but at least one, and their size."""
        total = 0
        for count, size in enumerate(map(self._size_of, writes)):
            if count and total + size > self._max_bytes:
                return writes[:count], total
            total += size
        return writes, total

    def _lower_limits(self, error: ClientError, count: int, size: int) -> bool:
        """Returns whether a smaller batch may avoid `error`, and in that case lowers a limit."""
        # A server or a proxy may close the connection instead of reading a large request.
        was_cut_off = isinstance(error, ClusterUnavailable) and size > _SMALL_REQUEST_BYTES
        if has_too_many_operations(error):
            self._max_writes = count // 2
        elif is_too_large(error) or (was_cut_off and self._is_repeatable):
            self._max_bytes = size // 2
        else:
            return False
        return True
