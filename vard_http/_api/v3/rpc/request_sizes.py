"""Estimates the memory that a waiting request takes, for the memory budget."""

from collections.abc import Mapping
from typing import Final

from vard_http._listener.http1 import FIELD_OVERHEAD_BYTES
from vard_http._protobuf.administration import LeaderRequest, LockRequest
from vard_http._protobuf.messages import TxnRequest, WatchRequest
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.validation import count_operations

MIN_EXPANDING_BYTES: Final = 512
"""A shorter request is not worth passing to `expansion_of`."""

OPERATION_BYTES: Final = 160
_LIST_ITEM_BYTES: Final = 8

_NAME_COPIES: Final = 2
"""A lock's or an election's name is also in the first key and the end of its range."""

_QUEUED_NAME_COPIES: Final = 5
"""While a client waits for its turn, the name is in its own key and its predecessor's too."""


def metadata_size(metadata: Mapping[bytes, bytes]) -> int:
    return sum(len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in metadata.items())


def expansion_of(request: Message) -> int:
    """Returns how many bytes a request takes beyond the length of its encoding."""
    if isinstance(request, TxnRequest):
        return OPERATION_BYTES * count_operations(request)
    if isinstance(request, LockRequest):
        return _QUEUED_NAME_COPIES * len(request.name)
    if isinstance(request, LeaderRequest):
        return _NAME_COPIES * len(request.name)
    if isinstance(request, WatchRequest) and request.create_request is not None:
        return _LIST_ITEM_BYTES * len(request.create_request.filters)
    return 0
