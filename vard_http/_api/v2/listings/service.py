"""Starts listings, and keeps all that they hold within the clients' budget of memory.

| a listing holds                          | counts as                                          |
| ---------------------------------------- | -------------------------------------------------- |
| its JSON, while others may share it      | the cache, which has an eighth of the budget       |
| other JSON that a reader has yet to take | unread data of its readers                         |
| the names of the directories it is in    | unread data of its readers                         |
| keys that were replaced since it began   | reclaimable memory, once for all listings          |

The budget treats unread data as that of any other response. Replaced keys delay and reject nothing,
but listings that hold them are disconnected when the whole budget is used up.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final

from vard_http._api.v2.listings.queue import SHORT_SLICES, ListingQueue
from vard_http._api.v2.listings.result import PART_BYTES, ListingKey, ListingResult, Reader, key_of
from vard_http._api.v2.waiting_reads import WaitingReads
from vard_http._listener.memory import CHECK_INTERVAL_SECONDS, MemoryBudget
from vard_http._statemachine.v2 import Listing
from vard_http._statemachine.v2.retained import RetainedMemory
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("api")

RENDER_SLICE_SECONDS: Final = 0.001
"""Rendering large directories yields to the event loop after this long."""

CACHE_SECONDS: Final = 10.0
"""A result that nobody has asked for during this time is freed."""

_CACHE_DIVISOR: Final = 8
_RESULT_OVERHEAD_BYTES: Final = 2 << 10
_MAX_SHORT_KEYS: Final = 1024


class ListingService:
    """Gives each listing a result, which it shares with others if the directory is unchanged."""

    def __init__(self, memory: MemoryBudget, waiting: WaitingReads) -> None:
        self._memory = memory
        self._waiting = waiting
        self._queue = ListingQueue(RENDER_SLICE_SECONDS)
        self._cache: OrderedDict[ListingKey, tuple[ListingResult, float]] = OrderedDict()
        """Has each shared result with the time of its last request, oldest first."""
        self._cached_bytes: dict[ListingResult, int] = {}
        self._cache_size = 0
        self._short_keys: set[ListingKey] = set()
        """The last JSON of these has fit into the cache, so the next is shared from its start.

        Readers of a longer one would have to keep pace with each other.
        """
        self._being_read: dict[ListingResult, None] = {}
        self._retained = RetainedMemory(partial(memory.set_reclaimable, self._reclaim))
        self._timer: asyncio.TimerHandle | None = None

    def serve(self, listing: Listing, reader: Reader, retry: Callable[[], None]) -> None:
        """Adds `reader` to a result, or else calls `retry` once the memory has room for one.

        `retry` has to read the directory again, because a listing that waits holds nothing.
        """
        key = key_of(listing)
        result, _ = self._cache.get(key, (None, 0.0))
        may_join = result is not None and (result.is_complete or key in self._short_keys)
        if result is None or not (may_join and result.serves(listing)):
            result = ListingResult(listing, self._queue, self._retained, self._account)
            # A short listing never waits, and only rendering it shows that it is short.
            for _ in range(SHORT_SLICES if self._memory.congested else 1):
                if not result.is_complete and result.rendered_bytes < PART_BYTES:
                    result.render_slice()
        if not result.is_short and self._memory.delays(reader.request.address):
            if not result.readers:
                result.close()
            self._waiting.add(reader.request, retry)
            return
        self._share(result)
        result.add_reader(reader, listing.now)

    def abort(self) -> None:
        """Empties the cache. The memory budget calls this."""
        for result in list(self._cached_bytes):
            self._unshare(result)
        self._memory.release(self)

    # The cache.

    def _share(self, result: ListingResult) -> None:
        replaced, _ = self._cache.get(result.key, (result, 0.0))
        if replaced is not result:
            self._unshare(replaced)
        result.is_shared = True
        self._cache[result.key] = (result, clocks.monotonic())
        self._cache.move_to_end(result.key)
        self._start_timer()

    def _unshare(self, result: ListingResult) -> None:
        if result.is_shared:
            result.is_shared = False
            del self._cache[result.key]
            self._cache_size -= self._cached_bytes.pop(result, 0)
            self._account_readers(result)

    def _account_cache(self, result: ListingResult) -> None:
        max_size = self._memory.limit // _CACHE_DIVISOR
        if result.rendered_bytes > max_size:
            self._short_keys.discard(result.key)
        elif result.is_complete:
            if len(self._short_keys) >= _MAX_SHORT_KEYS:
                self._short_keys.clear()
            self._short_keys.add(result.key)
        size = result.piece_bytes + len(result.key[0]) + _RESULT_OVERHEAD_BYTES
        if size > max_size or not (result.is_complete or result.readers):
            self._unshare(result)
        elif result.is_shared and size != self._cached_bytes.get(result):
            self._cache_size += size - self._cached_bytes.get(result, 0)
            self._cached_bytes[result] = size
        else:
            return
        while self._cache_size > max_size:
            oldest, _ = next(iter(self._cache.values()))
            self._unshare(oldest)
        self._reserve_cache()

    def _reserve_cache(self) -> None:
        self._memory.reserve(self, self._cache_size, None, server_bytes=self._cache_size)

    # The readers.

    def _account(self, result: ListingResult) -> None:
        """Reports the memory of a result that has changed to the budget."""
        if not result.readers:
            # Reserving the cache may close other connections, so what has ended is released first.
            self._account_readers(result)
        self._account_cache(result)
        self._account_readers(result)

    def _account_readers(self, result: ListingResult) -> None:
        if not result.is_shared:
            result.drop_read_pieces()
        if not result.readers:
            self._being_read.pop(result, None)
            self._memory.release(result)
            return
        self._being_read[result] = None
        progressed, result.has_progressed = result.has_progressed, False
        address = next(iter(result.readers)).request.address
        size = result.rendering_bytes + (0 if result.is_shared else result.piece_bytes)
        self._memory.reserve(result, size, None, progressed=progressed, address=address)

    def _reclaim(self) -> None:
        """Ends listings that hold replaced keys, until the budget is no longer used up.

        Stalled ones go first, and then those that are furthest behind the writes.
        """
        memory = self._memory
        holders = [result for result in self._being_read if result.replaced_bytes]
        holders.sort(key=lambda each: (memory.is_stalled(each), each.replaced_bytes), reverse=True)
        for result in holders:
            if memory.is_used_up and result.readers:
                log.warning(
                    "listings exceed the clients' memory: disconnecting a reader of replaced keys",
                    client=next(iter(result.readers)).request.address,
                )
                result.abort()

    def _start_timer(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_SECONDS, self._tick)

    def _tick(self) -> None:
        self._timer = None
        expired_at = clocks.monotonic() - CACHE_SECONDS
        for result, requested_at in list(self._cache.values()):
            if requested_at <= expired_at:
                self._unshare(result)
        self._reserve_cache()
        if self._cache:
            self._start_timer()
