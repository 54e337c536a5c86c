"""Reads a range of v3 keys in pages, all at one revision."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from vard_http.client.errors import ClientError
from vard_http.client.requests import Call, Data, raw
from vard_http.client.transport.exchange import Operation
from vard_http.client.v3 import keys
from vard_http.client.v3.limits import FIRST_PAGE_KEYS, PageSizer
from vard_http.client.v3.messages import COMPACTED, Api, KeyValue, Refused

_SMALLEST_KEY = b"\0"
"""etcd has no empty key."""


class Pager:
    """Decides which page to read next. It does no I/O, so that all kinds of clients can use it:

        while pager.start is not None:
            with pager.shrinking():
                kvs += pager.accept(client.call(pager.next_call()))

    The first page has `limit` keys. The size of the others follows that of the keys, up to
    `max_limit`. `revision` 0 stands for that of the first page.
    """

    def __init__(
        self,
        first: bytes,
        end: bytes,
        revision: int = 0,
        *,
        limit: int = FIRST_PAGE_KEYS,
        max_limit: int = keys.PAGE_KEYS,
        keys_only: bool = False,
    ) -> None:
        self.start: bytes | None = first
        """The next page begins here, or None after the last. Set it to skip keys."""
        self.revision = revision
        self._end = end
        self._keys_only = keys_only
        self._sizer = PageSizer(limit, max_limit)

    def next_call(self, *, serializable: bool = False) -> Call[keys.Page]:
        assert self.start is not None
        return keys.read_page(
            self.start,
            self._end,
            self.revision,
            limit=self._sizer.limit,
            keys_only=self._keys_only,
            serializable=serializable,
        )

    def accept(self, page: keys.Page) -> list[KeyValue]:
        """Moves on past a page, and returns its keys."""
        self.start = page.next
        self.revision = self.revision or page.revision
        self._sizer.record(page.keys)
        return page.keys

    @contextmanager
    def shrinking(self) -> Iterator[None]:
        """Suppresses an error that a smaller page may avoid, and makes the next page smaller."""
        try:
            yield
        except ClientError as error:
            if not self._sizer.shrink_after(error):
                raise


def read_range(
    api: Api, first: Data, end: Data | None, revision: int, quorum: bool | None = None
) -> Operation[keys.Range]:
    """Returns all keys in [`first`, `end`), or with the prefix `first`, read at one revision.

    `quorum` is the user's choice, or None for a read that must be linearizable.
    """
    range_end = keys.prefix_range_end(raw(first)) if end is None else raw(end)
    pager = Pager(raw(first) or _SMALLEST_KEY, range_end, revision, limit=keys.PAGE_KEYS)
    kvs: list[KeyValue] = []
    try:
        while pager.start is not None:
            with pager.shrinking():
                call = pager.next_call(serializable=quorum is False)
                call = replace(call, optional_quorum=bool(quorum))
                kvs += pager.accept((yield from api.exchange(call)))
    except Refused as error:
        if error.code != COMPACTED or revision or not pager.revision:
            raise
        # The revision of the first page was compacted since, so start over at a newer one.
        return (yield from read_range(api, first, end, revision, quorum))
    complete = keys.Range(kvs)
    complete.revision = pager.revision
    return complete
