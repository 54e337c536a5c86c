"""The configurable limits of the KV and Watch services."""

from typing import Final, NamedTuple

from vard_http._statemachine.mvcc.validation import MAX_TXN_OPERATIONS

GRPC_OVERHEAD_BYTES: Final = 512 << 10
"""A gRPC message, in either direction, may exceed --max-request-bytes by this much."""

_JSON_BYTES_PER_OPERATION: Final = 512
"""Covers the field names of a comparison and of an operation in each branch."""

_MAX_JSON_EXPANSION: Final = 8


def max_json_bytes(request_bytes: int, txn_ops: int) -> int:
    """Returns the limit of a JSON body. Base64 alone makes a request a third longer."""
    names = min(_JSON_BYTES_PER_OPERATION * txn_ops, _MAX_JSON_EXPANSION * request_bytes)
    return 2 * request_bytes + max(GRPC_OVERHEAD_BYTES, names)


class ServiceLimits(NamedTuple):
    """Holds the values of etcd's flags, with etcd's defaults."""

    txn_ops: int = MAX_TXN_OPERATIONS
    request_bytes: int = 1_572_864
    progress_seconds: float = 600.0
    """Idle watchers that want progress notifications get them at this interval."""
    watch_bytes: int = 0
