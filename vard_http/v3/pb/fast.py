"""This module encodes and parses the most common KV messages by hand, for the fast path.

Each function agrees byte for byte with the general codec in `protobuf`, which a property test
checks, but it builds no message objects. The encoders do not call each other, because every call
shows in the throughput.

An encoded field starts with a tag, which holds the field's number and wire type. A varint field
continues with its value. A length-delimited field continues with its length, then its bytes.
"""

from typing import Final

from vard_http.v3.pb.protobuf import varint

VARINT: Final = 0
LENGTH_DELIMITED: Final = 2

MAX_ONE_BYTE_VARINT: Final = 0x7F
"""A length up to this value is encoded as a single byte, which `%c` can write."""


def tag(field_number: int, wire_type: int) -> bytes:
    """Returns the encoded tag of a field."""
    return varint(field_number << 3 | wire_type)


# Every response starts with its header.
RESPONSE_HEADER_TAG: Final = tag(1, LENGTH_DELIMITED)

# ResponseHeader
HEADER_REVISION_TAG: Final = tag(3, VARINT)
HEADER_RAFT_TERM_TAG: Final = tag(4, VARINT)

# RangeRequest
RANGE_KEY_TAG: Final = tag(1, LENGTH_DELIMITED)
RANGE_SERIALIZABLE_TAG: Final = tag(7, VARINT)

# RangeResponse
RANGE_KVS_TAG: Final = tag(2, LENGTH_DELIMITED)
RANGE_COUNT_TAG: Final = tag(4, VARINT)

# TxnResponse, and the ResponseOp within it
TXN_SUCCEEDED_TAG: Final = tag(2, VARINT)
TXN_RESPONSES_TAG: Final = tag(3, LENGTH_DELIMITED)
RESPONSE_PUT_TAG: Final = tag(2, LENGTH_DELIMITED)

SHORT_FIELD_START_BYTES: Final = 2
"""A short length-delimited field has one byte of tag and one of length before its content."""

_TRUE: Final = varint(1)
_SERIALIZABLE: Final = RANGE_SERIALIZABLE_TAG + _TRUE

# These are templates for the % operator. A header is at most 44 bytes, so its length fits in `%c`.
_HEADER_CONTENT: Final = b"%b" + HEADER_REVISION_TAG + b"%b" + HEADER_RAFT_TERM_TAG + b"%b"
_HEADER_FIELD: Final = RESPONSE_HEADER_TAG + b"%c%b"
_RANGE_KEY_FIELD: Final = RANGE_KEY_TAG + b"%c%b"
_RANGE_WITH_ONE_KV: Final = _HEADER_FIELD + RANGE_KVS_TAG + b"%b%b" + RANGE_COUNT_TAG + varint(1)
_SUCCESSFUL_SWAP: Final = b"".join((
    _HEADER_FIELD,
    TXN_SUCCEEDED_TAG, _TRUE,
    TXN_RESPONSES_TAG, b"%c",    # responses {
    RESPONSE_PUT_TAG, b"%c",     #   response_put {
    RESPONSE_HEADER_TAG, b"%c",  #     header {
    HEADER_REVISION_TAG, b"%b",  #       revision } } }
))  # fmt: skip


def encode_put_response(ids: bytes, revision: int, term: int) -> bytes:
    """Returns a PutResponse that has only a header.

    `ids` is an encoded ResponseHeader with only the cluster id and the member id. `revision` and
    `term` must be positive, here and in the other encoders: protobuf omits fields that are zero.
    """
    header = _HEADER_CONTENT % (ids, varint(revision), varint(term))
    return _HEADER_FIELD % (len(header), header)


def encode_range_response(ids: bytes, revision: int, term: int, kv: bytes) -> bytes:
    """Returns a RangeResponse with the encoded KeyValue `kv`, or with no key if `kv` is empty."""
    header = _HEADER_CONTENT % (ids, varint(revision), varint(term))
    if not kv:
        return _HEADER_FIELD % (len(header), header)
    return _RANGE_WITH_ONE_KV % (len(header), header, varint(len(kv)), kv)


def encode_swap_response(ids: bytes, revision: int, term: int) -> bytes:
    """Returns the TxnResponse of a compare-and-swap that succeeded and executed one Put."""
    encoded_revision = varint(revision)
    header = _HEADER_CONTENT % (ids, encoded_revision, varint(term))
    inner_header_size = 1 + len(encoded_revision)  # The revision's tag takes one byte.
    put_size = SHORT_FIELD_START_BYTES + inner_header_size
    operation_size = SHORT_FIELD_START_BYTES + put_size
    return _SUCCESSFUL_SWAP % (
        len(header),
        header,
        operation_size,
        put_size,
        inner_header_size,
        encoded_revision,
    )


def parse_single_key_range(request: bytes) -> bytes:
    """Returns the key of an encoded RangeRequest for one short key, or b"" for any other request.

    The request may set `serializable` but no other option, and must be encoded as etcd's clients
    encode it.
    """
    declared_size = int.from_bytes(request[1:SHORT_FIELD_START_BYTES])
    if declared_size > MAX_ONE_BYTE_VARINT:
        return b""
    key = request[SHORT_FIELD_START_BYTES : SHORT_FIELD_START_BYTES + declared_size]
    # Encoding the key again and comparing checks the tag, the length and what follows the key.
    key_field = _RANGE_KEY_FIELD % (len(key), key)
    return key if request in (key_field, key_field + _SERIALIZABLE) else b""
