"""Reads the policy's input from the key index, without touching the disk.

Memory is calculated from the number of keys. The process's size would not do: it hardly falls when
keys are deleted, so the rejections would outlast their cause.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate
from typing import Final

from vard_http._api.v3.backend.compaction import REST_SECONDS
from vard_http._api.v3.backend.quota_recovery.attribution import SampledKey
from vard_http._api.v3.backend.quota_recovery.policy import Put, Resource, Usage, is_lock
from vard_http._protobuf import messages as pb
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.keys.keyvalue import encode_kv
from vard_http._statemachine.mvcc.keys.obsolete import ROW_OVERHEAD_BYTES, ObsoleteRow
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    is_deletion,
    revision_of,
    size_of,
    sizes_of,
)
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util.memory_limit import KEY_MEMORY_BYTES, index_bytes

_SAMPLED_KEYS: Final = 4000
_SLICE_KEYS: Final = 2048


def usage_of(store: MvccStore, resource: Resource, capacity: int) -> Usage:
    """Returns how much of a resource the store takes."""
    obsolete = store.revisions.obsolete
    if resource is Resource.QUOTA:
        old = obsolete.readable_bytes
        return Usage(capacity, store.size - old, old - obsolete.deletion_bytes)
    live = index_bytes(*store.revisions.live_keys, len(store.leases))
    overwritten = obsolete.readable_count - obsolete.deletion_count - obsolete.deleted_value_count
    deleted = index_bytes(obsolete.deletion_count, obsolete.deletion_bytes, leases=0)
    return Usage(capacity, live, overwritten * ROW_OVERHEAD_BYTES + deleted)


def total_deleted(revisions: Revisions, resource: Resource) -> int:
    """Returns how much live data deletions have removed since the store was loaded."""
    obsolete = revisions.obsolete
    if resource is Resource.QUOTA:
        return obsolete.total_deleted_bytes
    return index_bytes(obsolete.total_deleted_count, obsolete.total_deleted_key_bytes, leases=0)


def old_bytes_of(row: ObsoleteRow, resource: Resource) -> int:
    """Returns what one obsolete row adds to `Usage.old`.

    A deletion keeps its key in the index, so it stands for the memory of the key and its value.
    """
    if resource is Resource.QUOTA:
        return 0 if is_deletion(row.stamp) else size_of(row.stamp)
    if is_deletion(row.stamp):
        return KEY_MEMORY_BYTES + size_of(row.stamp)
    return 0 if row.belongs_to_deletion else ROW_OVERHEAD_BYTES


def growth_of(put: Put, resource: Resource) -> int:
    """Returns what a put adds to the live data. Its branch may not run, so it never subtracts."""
    if resource is Resource.QUOTA:
        return max(0, put.new_size - put.old_size)
    return 0 if put.old_size else KEY_MEMORY_BYTES + len(put.key)


async def sample_keys(replica: ServerReplica, resource: Resource, live: int) -> list[SampledKey]:
    """Picks keys at equal distances in the `live` bytes that they take of a resource."""
    distance = live // _SAMPLED_KEYS + 1
    position = distance
    sample = []
    next_key: bytes | None = b""
    while next_key is not None:
        revisions = replica.mvcc.revisions
        items, next_key = revisions.visit(next_key, None, revisions.end, _SLICE_KEYS)
        if resource is Resource.QUOTA:
            sizes = sizes_of([item.last for item in items])
        else:
            sizes = [KEY_MEMORY_BYTES + len(item.key) for item in items]
        ends = [0, *accumulate(sizes)]
        while position <= ends[-1]:
            index = bisect_left(ends, position)
            item = items[index - 1]
            size = ((ends[index] - position) // distance + 1) * distance
            lock = is_lock(size_of(item.last), item.lease)
            sample.append(SampledKey(item.key, item.created, revision_of(item.last), size, lock))
            position += size
        position -= ends[-1]
        await asyncio.sleep(REST_SECONDS)
    return sample


def puts_of(revisions: Revisions, request: object) -> list[Put]:
    """Returns the largest put of each key, in any branch of a Txn."""
    puts = sorted(_measure(revisions, put) for put in _put_requests(request))
    return list({put.key: put for put in puts}.values())


def _put_requests(request: object) -> Iterator[pb.PutRequest]:
    if isinstance(request, pb.PutRequest):
        yield request
    elif isinstance(request, pb.TxnRequest):
        for operation in (*request.success, *request.failure):
            yield from _put_requests(operation.request_put or operation.request_txn)


def _measure(revisions: Revisions, put: pb.PutRequest) -> Put:
    item = revisions.get_live(put.key)
    if item is None:
        kv = encode_kv(put.key, revisions.revision, revisions.revision, 1, put.value, put.lease)
        return Put(put.key, 0, len(kv), put.lease)
    # With the key's present numbers, a value of the same length is no growth at all.
    modified = revision_of(item.last)
    kv = encode_kv(put.key, item.created, modified, item.version, put.value, item.lease)
    old_size = size_of(item.last)
    return Put(put.key, old_size, old_size if put.ignore_value else len(kv))
