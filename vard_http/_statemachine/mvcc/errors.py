"""The v3 API's errors as gRPC statuses.

Clients recognize an error by its exact text, so the texts must not change (v3 contract 1.4).
"""

from typing import Final, NamedTuple

from vard_http._util.grpc_codes import Code

# Plain integers, because looking up a member of an enum is slow.
CANCELED: Final = Code.CANCELLED.value
UNKNOWN: Final = Code.UNKNOWN.value
INVALID_ARGUMENT: Final = Code.INVALID_ARGUMENT.value
DEADLINE_EXCEEDED: Final = Code.DEADLINE_EXCEEDED.value
NOT_FOUND: Final = Code.NOT_FOUND.value
PERMISSION_DENIED: Final = Code.PERMISSION_DENIED.value
RESOURCE_EXHAUSTED: Final = Code.RESOURCE_EXHAUSTED.value
FAILED_PRECONDITION: Final = Code.FAILED_PRECONDITION.value
OUT_OF_RANGE: Final = Code.OUT_OF_RANGE.value
UNIMPLEMENTED: Final = Code.UNIMPLEMENTED.value
INTERNAL: Final = Code.INTERNAL.value
UNAVAILABLE: Final = Code.UNAVAILABLE.value
DATA_LOSS: Final = Code.DATA_LOSS.value
UNAUTHENTICATED: Final = Code.UNAUTHENTICATED.value


class Status(NamedTuple):
    """Holds the code and the text of a gRPC status that rejects a request.

    The constants in this module are statuses and not exceptions, because every `raise` of a shared
    exception extends its traceback, which would keep the rejected requests in memory forever.
    """

    code: int
    text: str

    def error(self) -> StatusError:
        """Returns a new exception with this status."""
        return StatusError(self.code, self.text)

    def error_with_code(self, code: int) -> StatusError:
        """Returns a new exception with this text, for a status whose code depends on the claim."""
        return StatusError(code, self.text)


class StatusError(Exception):
    """A request was rejected. The exception carries the code and the text of its gRPC status."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(code, text)
        self.code = code
        self.text = text

    @property
    def status(self) -> Status:
        """Returns the code and the text, for comparison with the constants in this module."""
        return Status(self.code, self.text)


def _etcd_status(code: int, text: str) -> Status:
    return Status(code, f"etcdserver: {text}")


EMPTY_KEY: Final = _etcd_status(INVALID_ARGUMENT, "key is not provided")
KEY_NOT_FOUND: Final = _etcd_status(INVALID_ARGUMENT, "key not found")
VALUE_PROVIDED: Final = _etcd_status(INVALID_ARGUMENT, "value is provided")
LEASE_PROVIDED: Final = _etcd_status(INVALID_ARGUMENT, "lease is provided")
TOO_MANY_OPERATIONS: Final = _etcd_status(INVALID_ARGUMENT, "too many operations in txn request")
TOO_MANY_KEYS: Final = _etcd_status(
    INVALID_ARGUMENT, "too many keys in the ranges of a txn request"
)
TOO_MANY_VALUES: Final = _etcd_status(
    INVALID_ARGUMENT, "too many bytes of values are compared or copied in a txn request"
)
DUPLICATE_KEY: Final = _etcd_status(INVALID_ARGUMENT, "duplicate key given in txn request")
INVALID_SORT: Final = _etcd_status(INVALID_ARGUMENT, "invalid sort option")
TOO_LARGE: Final = _etcd_status(INVALID_ARGUMENT, "request is too large")
COMPACTED: Final = _etcd_status(OUT_OF_RANGE, "mvcc: required revision has been compacted")
FUTURE_REVISION: Final = _etcd_status(OUT_OF_RANGE, "mvcc: required revision is a future revision")
CORRUPT: Final = _etcd_status(DATA_LOSS, "corrupt cluster")
NO_SPACE: Final = _etcd_status(RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
LEASE_NOT_FOUND: Final = _etcd_status(NOT_FOUND, "requested lease not found")
LEASE_EXISTS: Final = _etcd_status(FAILED_PRECONDITION, "lease already exists")
LEASE_TTL_TOO_LARGE: Final = _etcd_status(OUT_OF_RANGE, "too large lease TTL")
TOO_MANY_REQUESTS: Final = _etcd_status(RESOURCE_EXHAUSTED, "too many requests")
NO_LEADER: Final = _etcd_status(UNAVAILABLE, "no leader")
NOT_LEADER: Final = _etcd_status(FAILED_PRECONDITION, "not leader")
TIMED_OUT: Final = _etcd_status(UNAVAILABLE, "request timed out")
NOT_CAPABLE: Final = _etcd_status(UNAVAILABLE, "not capable")
DEADLINE: Final = Status(UNKNOWN, "context deadline exceeded")
"""A proposal fails with this status if no leader accepted it in time."""
REVISION_GONE: Final = _etcd_status(
    UNAVAILABLE, "the revision of this response is no longer stored"
)
NOT_FOR_LEARNERS: Final = _etcd_status(UNAVAILABLE, "rpc not supported for learner")

USER_EMPTY: Final = _etcd_status(INVALID_ARGUMENT, "user name is empty")
"""An anonymous client also gets this status for a request that needs a user."""
USER_EXISTS: Final = _etcd_status(FAILED_PRECONDITION, "user name already exists")
USER_NOT_FOUND: Final = _etcd_status(FAILED_PRECONDITION, "user name not found")
ROLE_EMPTY: Final = _etcd_status(INVALID_ARGUMENT, "role name is empty")
ROLE_EXISTS: Final = _etcd_status(FAILED_PRECONDITION, "role name already exists")
ROLE_NOT_FOUND: Final = _etcd_status(FAILED_PRECONDITION, "role name not found")
ROLE_NOT_GRANTED: Final = _etcd_status(FAILED_PRECONDITION, "role is not granted to the user")
NO_PERMISSION_GIVEN: Final = _etcd_status(INVALID_ARGUMENT, "permission not given")
PERMISSION_NOT_GRANTED: Final = _etcd_status(
    FAILED_PRECONDITION, "permission is not granted to the role"
)
ROOT_NOT_FOUND: Final = _etcd_status(FAILED_PRECONDITION, "root user does not exist")
ROOT_WITHOUT_ROLE: Final = _etcd_status(FAILED_PRECONDITION, "root user does not have root role")
INVALID_MANAGEMENT: Final = _etcd_status(INVALID_ARGUMENT, "invalid auth management")
AUTH_DISABLED: Final = _etcd_status(FAILED_PRECONDITION, "authentication is not enabled")
AUTH_FAILED: Final = _etcd_status(
    INVALID_ARGUMENT, "authentication failed, invalid user ID or password"
)
NO_PASSWORD: Final = Status(
    UNKNOWN, "auth: authentication failed, password was given for no password user"
)
OLD_REVISION: Final = _etcd_status(INVALID_ARGUMENT, "revision of auth store is old")
INVALID_TOKEN: Final = _etcd_status(UNAUTHENTICATED, "invalid auth token")
DENIED: Final = _etcd_status(PERMISSION_DENIED, "permission denied")
