"""This module recognizes, encodes and applies the batches of writes on the v3 fast path.

Most writes are simple Puts, which have a key and a value and no other field. Concurrent simple Puts
share one log entry. Each still gets its own revision, as if it had been proposed alone.

A batch can also hold swaps. A swap is a compare-and-swap Txn of the form that Kubernetes sends: it
has one comparison, makes a simple Put if that holds, and otherwise reads the key or does nothing.

The parsers work on the encoded request and accept only the bytes that etcd's clients produce. Any
other request takes the general path in commands.py.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.revisions import Put
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.transactions import compare_holds
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb import tags
from vard_http.v3.pb.protobuf import DecodeError, Message, decode, read_varint, varint

MAX_PUTS_PER_ENTRY: Final = 500
"""This bounds the time for which applying one entry blocks a member."""

_MAX_SHORT_LENGTH: Final = 0x7F
"""This is the largest length that a varint of one byte can hold."""

_SHORT_PREFIX_BYTES: Final = 2
"""A tag and a length of one byte each precede the value of a short field."""

# Indexing bytes gives integers, so the parsers compare with the tags as integers.
_PUT_KEY_TAG: Final = ord(tags.PUT_REQUEST_KEY)
_PUT_VALUE_TAG: Final = ord(tags.PUT_REQUEST_VALUE)
_SWAP_TAGS: Final = tuple(tags.TXN_REQUEST_COMPARE + tags.TXN_REQUEST_SUCCESS + tags.REQUEST_OP_PUT)

_PUT_REQUEST_TEMPLATE: Final = tags.PUT_REQUEST_KEY + b"%b%b" + tags.PUT_REQUEST_VALUE + b"%b"
"""It takes the key's length, the key, and the value with its length."""

_FAILURE_READ_TEMPLATE: Final = tags.TXN_REQUEST_FAILURE + b"%b" + tags.REQUEST_OP_RANGE + b"%b%b"
"""It takes the length of the RequestOp, the length of the RangeRequest, and the RangeRequest."""

Condition = tuple[pb.Compare, bool]
"""A swap's condition is its comparison, and whether the key is read if the comparison fails."""


class _PutBatch(msgspec.Struct, array_like=True):
    """This is the body of a batch in the log.

    `at` is the time of the proposal in nanoseconds since 1970. `conditions` maps the index of each
    swap in `puts` to its condition.
    """

    at: int
    puts: Sequence[Put]
    conditions: dict[int, Condition] = {}


decode_put_batch: Final = msgspec.msgpack.Decoder(_PutBatch).decode


def parse_simple_put(request: bytes) -> tuple[bytes, bytes] | None:
    """Returns the key and the KeyValue suffix of an encoded simple Put, or None for any other.

    A simple Put has a key of 1 to 127 bytes and a non-empty value below 16 KiB:

        key tag | key length (1 byte) | key | value tag | value length (1 or 2 bytes) | value

    The suffix is the value as a field of a KeyValue; see keyvalue.encode_kv_suffix.
    """
    try:
        key_length = request[1]
        key_end = _SHORT_PREFIX_BYTES + key_length
        value_length = request[key_end + 1]
        value_start = key_end + _SHORT_PREFIX_BYTES
        if value_length > _MAX_SHORT_LENGTH:
            high_bits = request[value_start]
            # Zero would be a padded varint, and a larger byte would announce a third one.
            if not 0 < high_bits <= _MAX_SHORT_LENGTH:
                return None
            value_length = value_length & _MAX_SHORT_LENGTH | high_bits << 7
            value_start += 1
    except IndexError:
        return None
    if request[0] != _PUT_KEY_TAG or request[key_end] != _PUT_VALUE_TAG:
        return None
    if not 0 < key_length <= _MAX_SHORT_LENGTH or not value_length:
        return None
    if value_start + value_length != len(request):
        # Another field follows, or the value is truncated.
        return None
    # The value and its length are encoded alike in a PutRequest and a KeyValue; the tag differs.
    return request[_SHORT_PREFIX_BYTES:key_end], tags.KV_VALUE + request[key_end + 1 :]


def parse_swap(request: bytes) -> tuple[bytes, Condition] | None:
    """Returns the encoded PutRequest and the condition of an encoded swap, or None for another Txn.

    A swap has this layout, in which the last line is optional:

        compare tag | length (1 byte) | Compare
        success tag | length | request_put tag | length | PutRequest
        failure tag | length | request_range tag | length | RangeRequest with only the Put's key
    """
    try:
        compare_length = request[1]
        compare_end = _SHORT_PREFIX_BYTES + compare_length
        operation_length, operation_start = read_varint(request, compare_end + 1)
        put_length, put_start = read_varint(request, operation_start + 1)
        put_end = operation_start + operation_length
        if (request[0], request[compare_end], request[operation_start]) != _SWAP_TAGS:
            return None
        if compare_length > _MAX_SHORT_LENGTH:
            return None
        if put_start + put_length != put_end or put_end > len(request):
            return None
        compare = decode(pb.Compare, request[_SHORT_PREFIX_BYTES:compare_end])
        key_length = request[put_start + 1]
        key_field = request[put_start : put_start + _SHORT_PREFIX_BYTES + key_length]
    except (IndexError, DecodeError):
        return None
    if compare.target == pb.CompareTarget.VALUE:
        # The bytes of values that one entry compares are limited per Txn; see KIND_BOUNDED.
        return None
    if not compare.key or compare.range_end or len(key_field) > _MAX_SHORT_LENGTH:
        return None
    # The key is field 1 of both PutRequest and RangeRequest, so `key_field` is a RangeRequest.
    failure_read = _FAILURE_READ_TEMPLATE % (
        varint(_SHORT_PREFIX_BYTES + len(key_field)),
        varint(len(key_field)),
        key_field,
    )
    if request[put_end:] not in (b"", failure_read):
        return None
    reads_on_failure = put_end < len(request)
    return request[put_start:put_end], (compare, reads_on_failure)


def encode_puts(puts: Sequence[Put], now: int, swaps: dict[int, Condition] | None = None) -> bytes:
    """Returns the command body of a batch. `now` is in nanoseconds since 1970."""
    return msgspec.msgpack.encode((now, puts, swaps) if swaps else (now, puts))


def check_put_batch(body: bytes, *, allow_swaps: bool) -> None:
    """Raises ValueError for a batch that no member would propose."""
    batch = decode_put_batch(body)
    if not 0 < len(batch.puts) <= MAX_PUTS_PER_ENTRY:
        raise DecodeError("the batch is empty or has too many Puts")
    if any(not allow_swaps or compare.range_end for compare, _ in batch.conditions.values()):
        raise DecodeError("the batch has a condition that is not allowed")
    for _, key, suffix in batch.puts:
        # Rebuild the request: the Put is valid if the parser returns the same key and suffix.
        request = _PUT_REQUEST_TEMPLATE % (bytes((len(key),)), key, suffix[1:])
        if parse_simple_put(request) != (key, suffix):
            raise DecodeError("the batch has a Put that is not simple")


def apply_put_batch(store: MvccStore, batch: _PutBatch) -> list[int | Message | PendingResponse]:
    """Applies a batch. Returns the revision of each Put, or the response of a swap that failed."""
    revisions = store.revisions
    revisions.at = batch.at
    outcomes: list[int | Message | PendingResponse] = []
    if batch.conditions:
        rows = []
        for index, put in enumerate(batch.puts):
            compare, reads_on_failure = batch.conditions.get(index, (None, False))
            if compare is None or compare_holds(revisions, compare):
                rows += revisions.put_each((put,), store.leases.move)
                outcomes.append(revisions.revision)
                continue
            # The general Txn code builds the response of a failed swap.
            failure: Sequence[pb.RequestOp] = ()
            if reads_on_failure:
                _, key, _ = put
                failure = [pb.RequestOp(request_range=pb.RangeRequest(key=key))]
            outcomes.append(store.txn(pb.TxnRequest(compare=[compare], failure=failure)))
    else:
        rows = revisions.put_each(batch.puts, store.leases.move)
        outcomes += range(rows[0].revision, revisions.revision + 1)
    store.counters.puts += len(rows)
    store.changes = rows
    return outcomes
