"""Guesses the lane of a gRPC request before it is decoded (`net.fairness._lanes`)."""

from typing import Final

from vard_http.net.fairness._lanes import LOCAL_READ, QUORUM_READ, WRITE, Lane
from vard_http.pb.messages import TxnRequest
from vard_http.pb.protobuf import DecodeError, decode

_SERIALIZABLE: Final = b"\x38\x01"
"""Field 7 of a RangeRequest, with the value true."""

_MAX_TXN_FIELDS: Final = 1000


def range_lane(message: bytes) -> Lane:
    return LOCAL_READ if _SERIALIZABLE in message else QUORUM_READ


def txn_lane(message: bytes) -> Lane:
    """Recognizes serializable reads. Values may contain any bytes, so that takes decoding."""
    if _SERIALIZABLE not in message:
        return WRITE
    try:
        txn = decode(TxnRequest, message, _MAX_TXN_FIELDS)
    except DecodeError:
        return WRITE
    ranges = (operation.request_range for operation in (*txn.success, *txn.failure))
    return LOCAL_READ if all(each is not None and each.serializable for each in ranges) else WRITE
