"""This module holds the configurable limits of the KV and Watch services."""

from typing import Final, NamedTuple

from vard_http.v3.mvcc.validation import MAX_TXN_OPERATIONS

GRPC_OVERHEAD_BYTES: Final = 512 << 10
"""A gRPC message, in either direction, may exceed --max-request-bytes by this much."""


class ServiceLimits(NamedTuple):
    """Holds the values of etcd's flags, with etcd's defaults."""

    txn_ops: int = MAX_TXN_OPERATIONS
    request_bytes: int = 1_572_864
    progress_seconds: float = 600.0
    """Idle watchers that want progress notifications get them at this interval."""
