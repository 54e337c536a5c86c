"""Hashes the readable rows of `Revisions`, so that members can compare them."""

import hashlib
from bisect import bisect_left
from collections.abc import Iterator
from itertools import islice
from typing import Final

from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    is_deletion,
    revision_of,
    start_of,
)

# One slice of a fingerprint covers at most this many keys and bytes.
_HASH_SLICE_KEYS: Final = 500
_HASH_SLICE_BYTES: Final = 1 << 20

_ROW_COST_BYTES: Final = 2 << 10
"""Reading a row takes as long as hashing this many bytes, so it is added to each row's size."""


def _readable_stamps(item: Item, compacted: int, end: int) -> list[int]:
    """Returns the stamps below `end`. Of those below `compacted`, only a final put is included."""
    stamps = [*item.older_stamps, item.last]
    later = stamps[bisect_left(stamps, compacted) : bisect_left(stamps, end)]
    survivor = item.before(compacted)
    return later if is_deletion(survivor) else [survivor, *later]


def hash_readable(revisions: Revisions, into: hashlib._Hash) -> Iterator[None]:
    """Hashes everything that is readable now, independently of how far a sweep has come.

    It yields between slices. Writes may happen there, but no sweep may run.
    """
    into.update(b"%d %d " % (revisions.revision, revisions.compacted))
    compacted = start_of(max(0, revisions.compacted + 1))
    end = start_of(revisions.revision + 1)
    next_key = b""
    cost = 0
    while items := list(islice(revisions.index.between(next_key, None), _HASH_SLICE_KEYS)):
        for item in items:
            for stamp in _readable_stamps(item, compacted, end):
                kv = revisions.kv(stamp)
                into.update(b"%d " % revision_of(stamp) + kv)
                cost += len(kv) + _ROW_COST_BYTES
                if cost >= _HASH_SLICE_BYTES:
                    cost = 0
                    yield
        next_key = items[-1].key + b"\0"  # This is the next key in byte order.
        yield
