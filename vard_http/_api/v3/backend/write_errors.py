"""Translates the replica's error for a failed proposal into a gRPC status."""

from vard_http._api.v3.backend.withdrawal import WITHDRAWN
from vard_http._replica import DiskFull, ReplicaError, ServerReplica
from vard_http._replica.errors import Withdrawn
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http.raft import NOBODY


def status_of_failed_write(replica: ServerReplica, error: ReplicaError) -> StatusError:
    """Returns `errors.DEADLINE` (code Unknown) if no leader is known, or else Unavailable.

    A full disk is always Unavailable.
    """
    if isinstance(error, Withdrawn):
        return WITHDRAWN.error()
    if replica.leader == NOBODY and not isinstance(error, DiskFull):
        return errors.DEADLINE.error()
    return StatusError(errors.UNAVAILABLE, error.cause.decode())


def not_capable(replica: ServerReplica) -> StatusError:
    """Returns the error for a request whose kind of command some member has not published."""
    return errors.NOT_CAPABLE.error_with_code(replica.settings.claim.unsupported_code)
