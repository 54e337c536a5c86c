"""Reads the policy's input from the key index, without touching the disk.

Memory is calculated from the number of keys. The process's size would not do: it hardly falls when
keys are deleted, so the rejections would outlast their cause.
"""

from collections.abc import Iterator

from vard_http.pb import messages as pb
from vard_http.statemachine.mvcc._bulk_writes import BulkWrite
from vard_http.statemachine.mvcc.keys.key_index import Item
from vard_http.statemachine.mvcc.keys.keyvalue import encode_kv
from vard_http.statemachine.mvcc.keys.revisions import Revisions
from vard_http.statemachine.mvcc.keys.stamps import revision_of, size_of, sizes_of
from vard_http.statemachine.mvcc.lease.leases import LEASE_BYTES
from vard_http.statemachine.mvcc.store import MvccStore
from vard_http.statemachine.mvcc.validation import PUT_OVERHEAD_BYTES
from vard_http.v3.backend._recovery.policy import (
    KEY_MEMORY_BYTES,
    LEASE_MEMORY_BYTES,
    ROW_MEMORY_BYTES,
    Demand,
    Put,
    Resource,
    Usage,
)


def usage_of(
    store: MvccStore, resource: Resource, capacity: int, deferred: int, members: int
) -> Usage:
    obsolete = store.revisions.obsolete
    if resource is Resource.QUOTA:
        old = obsolete.readable_bytes
        return Usage(capacity, store.size - old, old, members=members)
    keys, key_bytes = store.revisions.live_keys
    live = keys * KEY_MEMORY_BYTES + key_bytes + len(store.leases) * LEASE_MEMORY_BYTES
    old = obsolete.readable_count * ROW_MEMORY_BYTES
    return Usage(capacity, live, old, obsolete.unswept_memory_bytes, deferred, members)


def live_sizes(items: list[Item], resource: Resource) -> list[int]:
    if resource is Resource.QUOTA:
        return sizes_of([item.last for item in items])
    return [KEY_MEMORY_BYTES + len(item.key) for item in items]


def old_rows(revisions: Revisions, resource: Resource) -> Iterator[tuple[int, int]]:
    """Yields the input of `revision_to_compact`."""
    for row in revisions.obsolete.readable():
        yield row.revision, size_of(row.stamp) if resource is Resource.QUOTA else ROW_MEMORY_BYTES


def lease_demand(resource: Resource) -> Demand:
    size = LEASE_BYTES if resource is Resource.QUOTA else LEASE_MEMORY_BYTES
    return Demand(size, size)


def largest_write(writes: BulkWrite, resource: Resource) -> int:
    return writes.largest if resource is Resource.QUOTA else KEY_MEMORY_BYTES


def bulk_demand(writes: BulkWrite, resource: Resource) -> Demand:
    if resource is Resource.QUOTA:
        return Demand(writes.added, writes.growth)
    size = writes.new_keys * KEY_MEMORY_BYTES + writes.new_key_bytes
    return Demand(size, size)


def max_added(request: object, max_value_bytes: int) -> tuple[int, int]:
    """Returns the most that a request can add to the quota and to the memory, in any state.

    Every write passes here, so one walk finds both.
    """
    if type(request) is pb.PutRequest:
        key_bytes = len(request.key)
        value_bytes = max_value_bytes if request.ignore_value else len(request.value)
        return PUT_OVERHEAD_BYTES + key_bytes + value_bytes, KEY_MEMORY_BYTES + key_bytes
    if type(request) is pb.LeaseGrantRequest:
        return LEASE_BYTES, LEASE_MEMORY_BYTES
    size = memory = 0
    if type(request) is pb.TxnRequest:
        for operation in (*request.success, *request.failure):
            if (part := operation.request_put or operation.request_txn) is not None:
                part_size, part_memory = max_added(part, max_value_bytes)
                size += part_size
                memory += part_memory
    return size, memory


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
        return Put(put.key, 0, len(kv), bool(put.lease))
    # With the key's present numbers, a value of the same length is no growth at all.
    modified = revision_of(item.last)
    kv = encode_kv(put.key, item.created, modified, item.version, put.value, item.lease)
    old_size = size_of(item.last)
    return Put(put.key, old_size, old_size if put.ignore_value else len(kv))
