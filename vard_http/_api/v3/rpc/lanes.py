"""Guesses the lane of a gRPC request before it is decoded (`_listener.fairness.lanes`)."""

from typing import Final

from vard_http._listener.fairness.lanes import LOCAL_READ, QUORUM_READ, WRITE, Lane
from vard_http._protobuf.protobuf import DecodeError, read_varint

_SERIALIZABLE: Final = b"\x38\x01"
"""Field 7 of a RangeRequest, with the value true."""

_FIRST_FIELD: Final = 0x0A
"""The tag of a Compare in a TxnRequest, and of a RangeRequest in a RequestOp."""

_MAX_TXN_FIELDS: Final = 1000


def range_lane(message: bytes) -> Lane:
    return LOCAL_READ if _SERIALIZABLE in message else QUORUM_READ


def txn_lane(message: bytes) -> Lane:
    """Returns the lane of an encoded TxnRequest.

    It walks the fields up to the first write. Each has a tag of one byte, a length and a body.
    """
    lane: Lane = LOCAL_READ
    end = 0
    try:
        for _ in range(_MAX_TXN_FIELDS):
            if end == len(message):
                break
            is_operation = message[end] != _FIRST_FIELD
            size, start = read_varint(message, end + 1)
            end = start + size
            if is_operation and message[start] != _FIRST_FIELD:
                return WRITE
            if is_operation and lane == LOCAL_READ:
                lane = range_lane(message[start:end])
    except DecodeError, IndexError:
        return WRITE
    return lane
