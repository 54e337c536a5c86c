"""Sends many conditional writes in few transactions."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, TypeVar

from vard_http.client import ClientError

T = TypeVar("T")

MAX_BATCH_WRITES: Final = 100
_MAX_BATCH_BYTES: Final = 512 << 10
"""These stay below etcd's default limits for a transaction: 128 operations and 1.5 MiB."""


def batches(
    writes: Sequence[T], content: Callable[[T], tuple[bytes, bytes | None]]
) -> Iterator[list[T]]:
    """Yields the writes in groups that each fit into one transaction.

    `content` returns the key and the value of a write.
    """
    batch: list[T] = []
    size = 0
    for write in writes:
        key, value = content(write)
        # The key is sent twice: in the comparison and in the operation.
        write_size = 2 * len(key) + len(value or b"")
        if batch and (len(batch) == MAX_BATCH_WRITES or size + write_size > _MAX_BATCH_BYTES):
            yield batch
            batch = []
            size = 0
        batch.append(write)
        size += write_size
    if batch:
        yield batch


def send_in_halves(
    batch: Sequence[T],
    send: Callable[[Sequence[T]], object],
    is_fatal: Callable[[ClientError], bool],
) -> Iterator[tuple[T, ClientError | None]]:
    """Applies the writes at once. If that is rejected, it tries each half, to find the cause."""
    try:
        send(batch)
    except ClientError as error:
        if len(batch) == 1 or is_fatal(error):
            yield from ((write, error) for write in batch)
            return
        middle = len(batch) // 2
        yield from send_in_halves(batch[:middle], send, is_fatal)
        yield from send_in_halves(batch[middle:], send, is_fatal)
    else:
        yield from ((write, None) for write in batch)
