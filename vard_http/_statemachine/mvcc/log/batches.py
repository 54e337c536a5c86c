"""The log command that carries clients' writes, several in one entry.

A batch holds the Puts, DeleteRanges, Txns, lease grants and lease revocations that one member
received between two Ready cycles. They are MessagePack records, so no member decodes protobuf to
apply them, and each value is one contiguous run of bytes in the entry.

The writes are applied in order, as if each had its own entry: each is checked against alarms and
permissions, succeeds or fails by itself, and gets its own revision.

A batch is applied in one step, so the store is never persisted or hashed in the middle of one. To
keep that step short, a write whose cost depends on the stored data, such as the deletion of a
range, is applied only while the batch has work budget left. Otherwise it changes nothing and gets
the outcome TOO_COSTLY, and its member proposes it again in an entry of its own (commands.py,
sliced_txn.py). All members compute the cost from the replicated state, so they decide alike.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

import msgspec

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import DecodeError, Message
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.stamps import size_of
from vard_http._statemachine.mvcc.log import commands, old_limits
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.mvcc.transactions import VALUE_TARGET

KIND_BATCH: Final = "batch 0.7.0"

MAX_WRITES: Final = 500
"""A batch holds at most this many writes."""

MAX_BYTES: Final = 256 << 10
"""The writes of a batch have at most this size together. A larger write is a batch by itself."""

# The next three constants decide which writes take effect, so they are part of the log format.

WORK_BUDGET_KEYS: Final = 5000
"""The writes of one batch may visit this many stored keys, which takes about 20 ms."""

_BYTES_PER_KEY: Final = 1 << 10
"""Copying this many bytes of stored keys or values costs as much as visiting one more key."""

_RANGE_COST_KEYS: Final = 16
"""Finding a range in the index and counting its keys costs as much as visiting this many keys."""


class TooCostly:
    """The outcome of a write that was not applied, and needs an entry of its own."""


TOO_COSTLY: Final = TooCostly()

type WriteOutcome = commands.Outcome | TooCostly


class Write(msgspec.Struct, array_like=True, gc=False):
    """Holds a request, the address of its client, and the UTF-8 name of its user, if any.

    In the log a write is the array [tag, client, user, request]. The request is a map from etcd's
    field names to the values that are not defaults.
    """

    client: str
    user: bytes
    request: Any


# The tags are part of the log format.
class _Put(Write, tag=1):
    request: pb.PutRequest


class _DeleteRange(Write, tag=2):
    request: pb.DeleteRangeRequest


class _Txn(Write, tag=3):
    request: pb.TxnRequest


class _Grant(Write, tag=5):
    request: pb.LeaseGrantRequest


class _Revoke(Write, tag=6):
    request: pb.LeaseRevokeRequest


WRITE_TYPES: Final[dict[type[Message], type[Write]]] = {
    pb.PutRequest: _Put,
    pb.DeleteRangeRequest: _DeleteRange,
    pb.TxnRequest: _Txn,
    pb.LeaseGrantRequest: _Grant,
    pb.LeaseRevokeRequest: _Revoke,
}
"""Maps the requests that a batch can hold to their records."""


class Batch(msgspec.Struct, array_like=True, gc=False):
    """The body of the command. `at` is the proposal's time in nanoseconds since 1970."""

    at: int
    writes: Sequence[_Put | _DeleteRange | _Txn | _Grant | _Revoke]


_encode: Final = msgspec.msgpack.Encoder().encode
decode_batch: Final = msgspec.msgpack.Decoder(Batch).decode


def write_of(request: Message, client: str, user: str) -> Write:
    """Returns the Write of a request whose type is in WRITE_TYPES."""
    name = user.encode("utf-8", "surrogateescape") if user else b""
    return WRITE_TYPES[type(request)](client, name, request)


def record_of(write: Write) -> msgspec.Raw:
    return msgspec.Raw(_encode(write))


def encode_write(request: Message, client: str, user: str) -> msgspec.Raw:
    """Returns the record of a request whose type is in WRITE_TYPES."""
    return record_of(write_of(request, client, user))


def encode_batch(writes: Sequence[msgspec.Raw], now: int) -> bytes:
    """Returns the body of a batch. `now` is in nanoseconds since 1970."""
    return _encode((now, writes))


def check_batch(batch: Batch) -> None:
    """Raises ValueError for a batch that no member would propose."""
    if not 0 < len(batch.writes) <= MAX_WRITES:
        raise DecodeError("the batch is empty or has too many writes")
    if batch.at < 0:
        raise DecodeError("the batch has a negative time")
    for write in batch.writes:
        commands.check_request(write.request)


def apply_batch(
    store: MvccStore,
    batch: Batch,
    publish: Callable[[], None],
    *,
    bounded: bool = True,
    responds: bool = True,
) -> list[WriteOutcome]:
    """Applies the writes, and returns for each its response, a StatusError or TOO_COSTLY.

    It calls `publish` after each write that has left rows in `store.changes`. The work budget
    applies only if `bounded`. Unless this member `responds`, a response may be empty.
    """
    revisions = store.revisions
    revisions.at = batch.at
    budget = WORK_BUDGET_KEYS
    outcomes: list[WriteOutcome] = []
    response: commands.Response | None
    for write in batch.writes:
        request: Any = write.request
        kind = type(request)
        cost = 0
        if bounded and (kind is not pb.PutRequest or request.ignore_value):
            cost = _cost(store, request, budget)
            if cost > budget:
                # Finding that out took as long as the budget allows.
                budget = 0
                outcomes.append(TOO_COSTLY)
                continue
            budget -= cost
        user = write.user.decode("utf-8", "surrogateescape") if write.user else ""
        revisions.by = author_of(write.user, write.client) if user else write.client
        try:
            commands.check_alarms_and_auth(store, user, request)
            if kind is pb.PutRequest:
                response = store.put(request, responds)
            elif kind is pb.TxnRequest:
                if cost or not bounded:  # Every range has a cost.
                    old_limits.check_ranges(revisions, request, old_limits.MAX_KEYS)
                response = store.txn(request, responds)
            else:
                # The budget covers all slices of the write.
                while (response := commands.BY_REQUEST[kind].apply(store, request)) is None:
                    pass
        except StatusError as error:
            outcomes.append(error.with_traceback(None))
            continue
        outcomes.append(response)
        if store.changes:
            publish()
    return outcomes


def _cost(store: MvccStore, request: Message, budget: int) -> int:
    """Returns the work on stored data that a request may cause, in keys.

    Work in proportion to the request's own size is free, because MAX_BYTES bounds it. The function
    stops counting once the result exceeds `budget`.
    """
    if isinstance(request, pb.TxnRequest):
        return _txn_cost(store, request, budget)
    if isinstance(request, pb.PutRequest):
        return _values_cost(store, request.key, b"", budget) if request.ignore_value else 0
    if isinstance(request, pb.DeleteRangeRequest):
        return _range_cost(store, request.key, request.range_end, budget)
    if isinstance(request, pb.LeaseRevokeRequest):
        lease = store.leases.get(request.ID)
        return 0 if lease is None else _keys_cost(lease.keys, budget)
    return 0


def _txn_cost(store: MvccStore, request: pb.TxnRequest, budget: int) -> int:
    """Returns the cost of all comparisons and of both branches."""
    cost = 0
    for compare in request.compare:
        if compare.target == VALUE_TARGET:
            cost += _values_cost(store, compare.key, compare.range_end, budget)
        elif compare.range_end:
            cost += _range_cost(store, compare.key, compare.range_end, budget)
        if cost > budget:
            return cost
    for operation in (*request.success, *request.failure):
        put = operation.request_put
        if put is not None and not put.ignore_value:
            continue
        if (read := operation.request_range) is not None:
            # The keys are only counted now. They are read after the entry has been applied.
            cost += _RANGE_COST_KEYS if read.range_end else 0
        elif (delete := operation.request_delete_range) is not None:
            cost += _range_cost(store, delete.key, delete.range_end, budget)
        elif (inner := put or operation.request_txn) is not None:
            cost += _cost(store, inner, budget)
        if cost > budget:
            break
    return cost


def _range_cost(store: MvccStore, key: bytes, range_end: bytes, budget: int) -> int:
    """Returns the cost of visiting the live keys of a range. A single key is free."""
    if not range_end:
        return 0
    items = store.revisions.first_live(key, range_end, budget + 1)
    return _RANGE_COST_KEYS + _keys_cost([item.key for item in items], budget)


def _values_cost(store: MvccStore, key: bytes, range_end: bytes, budget: int) -> int:
    """Returns the cost of reading the current values of a key or a range."""
    items = store.revisions.first_live(key, range_end, budget + 1)
    size = sum(size_of(item.last) for item in items)
    return (_RANGE_COST_KEYS if range_end else 0) + len(items) + size // _BYTES_PER_KEY


def _keys_cost(keys: Collection[bytes], budget: int) -> int:
    if len(keys) > budget:
        return len(keys)
    return len(keys) + sum(map(len, keys)) // _BYTES_PER_KEY
