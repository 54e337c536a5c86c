"""This module translates the replica's error for a failed proposal into a gRPC status."""

from vard_http.raft import NOBODY
from vard_http.replica import DiskFull, ReplicaError, ServerReplica
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import StatusError


def status_of_failed_write(replica: ServerReplica, error: ReplicaError) -> StatusError:
    """Returns DeadlineExceeded if the write failed for lack of a leader, or else Unavailable."""
    if replica.leader == NOBODY and not isinstance(error, DiskFull):
        return errors.DEADLINE.error()
    return StatusError(errors.UNAVAILABLE, error.cause.decode())
