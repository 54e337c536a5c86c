"""Adapts the size of requests to a server's limits, which no API reveals."""

from collections.abc import Sequence

from vard_http.client._error_texts import ErrorText
from vard_http.client.errors import ClientError
from vard_http.client.v3.messages import KeyValue

PAGE_BYTES = 2 << 20
"""A page of a range should have about this size, which is half of gRPC's default limit."""

FIRST_PAGE_KEYS = 2
"""Two values of etcd's default maximum size still fit into gRPC's default limit."""

_MAX_PAGE_GROWTH = 4


def is_too_large(error: ClientError) -> bool:
    """Returns whether a request was rejected because of its size or that of its response."""
    return ErrorText.TOO_LARGE.matches(error)


def has_too_many_operations(error: ClientError) -> bool:
    """Returns whether a transaction was rejected because of --max-txn-ops."""
    return ErrorText.TOO_MANY_OPERATIONS.matches(error)


class PageSizer:
    """Chooses how many keys to request next, as a Range cannot be limited in bytes."""

    def __init__(self, first: int, most: int) -> None:
        self.limit = first
        self._most = most

    def record(self, kvs: Sequence[KeyValue]) -> None:
        """Sets `limit` on the assumption that the next keys are as large as those of this page."""
        largest = max((len(kv.key) + len(kv.value) for kv in kvs), default=1)
        self.limit = max(1, min(PAGE_BYTES // largest, _MAX_PAGE_GROWTH * self.limit, self._most))

    def shrink_after(self, error: ClientError) -> bool:
        """Returns whether a smaller page may avoid `error`, and in that case lowers `limit`."""
        if self.limit == 1 or not is_too_large(error):
            return False
        self.limit = max(1, self.limit // _MAX_PAGE_GROWTH)
        return True
