"""Checks that any v3 log command is either rejected or applied with an outcome.

A command that raised while being applied would stop every member, and again after each restart.
"""

import msgspec
from hypothesis import strategies as st

from tests.harness.in_process.v3_outcomes import finished
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.in_process.v3_store import batch_of
from tests.simulated.fuzz.mutations import mutated
from tests.simulated.fuzz.target import Target
from vard_http._protobuf.messages import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from vard_http._protobuf.protobuf import Message, encode
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, WRITE_TYPES
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.mvcc.log.old_batches import KIND_PUTS, KIND_SWAPS
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN
from vard_http._statemachine.mvcc.store import MvccStore

_key = st.sampled_from((b"a", b"b", b"ab", b"\0", b"\xff", b""))
_end = st.sampled_from((b"", b"", b"c", b"\0", b"a"))
_value = st.binary(max_size=3)
_lease = st.sampled_from((0, 0, 1, 2, -1, 1 << 62))
_number = st.integers(-2, 12) | st.just((1 << 63) - 1)
_flag = st.booleans()

_puts = st.builds(
    PutRequest, key=_key, value=_value, lease=_lease, prev_kv=_flag, ignore_value=_flag,
    ignore_lease=_flag,
)  # fmt: skip
_deletions = st.builds(DeleteRangeRequest, key=_key, range_end=_end, prev_kv=_flag)
_ranges = st.builds(
    RangeRequest, key=_key, range_end=_end, limit=_number, revision=_number, sort_order=_number,
    sort_target=_number, keys_only=_flag, count_only=_flag, min_mod_revision=_number,
    max_create_revision=_number,
)  # fmt: skip
_compares = st.builds(
    Compare, key=_key, range_end=_end, result=_number, target=_number,
    version=st.none() | _number, value=st.none() | _value, lease=st.none() | _lease,
)  # fmt: skip


def _txns(operations: st.SearchStrategy[RequestOp]) -> st.SearchStrategy[TxnRequest]:
    branch = st.lists(operations, max_size=3)
    compares = st.lists(_compares, max_size=2)
    return st.builds(TxnRequest, compare=compares, success=branch, failure=branch)


_operations = st.recursive(
    st.one_of(
        st.builds(RequestOp, request_put=_puts),
        st.builds(RequestOp, request_range=_ranges),
        st.builds(RequestOp, request_delete_range=_deletions),
        st.just(RequestOp()),
    ),
    lambda operations: st.builds(RequestOp, request_txn=_txns(operations)),
    max_leaves=6,
)
REQUESTS: st.SearchStrategy[Message] = st.one_of(
    _puts,
    _deletions,
    _txns(_operations),
    st.builds(CompactionRequest, revision=_number),
    st.builds(LeaseGrantRequest, ID=_lease, TTL=st.sampled_from((0, 1, -1, 1 << 40, 1 << 62))),
    st.builds(LeaseRevokeRequest, ID=_lease),
)
_commands = st.builds(lambda request: encode_command(request, 1, "me"), REQUESTS)
# "*" is the tag of KeyValue.value. Only the second suffix is valid.
_suffixes = st.sampled_from((b"", b"*\x01v", b"*\x00", b"*"))
_old_puts = st.lists(st.tuples(st.just("me"), _key, _suffixes), max_size=3)
_put_bodies = st.tuples(st.just(1), _old_puts).map(msgspec.msgpack.encode)
_conditions = st.dictionaries(st.integers(-1, 3), st.tuples(_compares, _flag))
_swap_bodies = st.tuples(st.just(1), _old_puts, _conditions).map(msgspec.msgpack.encode)
_writes = REQUESTS.filter(lambda request: type(request) in WRITE_TYPES)
_batch_bodies = st.lists(_writes, max_size=3).map(lambda requests: batch_of(*requests))
_bodies = st.one_of(
    *(
        st.tuples(st.just(kind), bodies | mutated(bodies, max_edits=2))
        for kind, bodies in (
            (KIND_V3, _commands),
            (KIND_BATCH, _batch_bodies),
            (KIND_TXN, _writes.map(batch_of)),
            (KIND_PUTS, _put_bodies),
            (KIND_SWAPS, _swap_bodies),
        )
    )
)


def check_commands(bodies: list[tuple[str, bytes]]) -> None:
    """Checks that each outcome can be encoded, and that a restart loads the same state."""
    rows = MemoryRows()
    applier = V3Applier(rows)
    for index, (kind, body) in enumerate(bodies, 1):
        try:
            applier.check(kind, body)
        except ValueError, msgspec.MsgspecError, RecursionError:  # as the leader does
            continue
        outcome = finished(applier.apply(index, kind, body))
        assert outcome is not None
        for response in outcome if isinstance(outcome, list) else [outcome]:
            if isinstance(response, Message):
                encode(response)
        while applier.sweep() or applier.catch_up():
            pass
    assert list(MvccStore(rows).digest())[-1] == list(applier.digest())[-1]


TARGETS = (
    Target("v3-commands", st.lists(_bodies, max_size=12), check_commands, 200),
)  # fmt: skip
