"""Recognizes the errors that etcd and vard_http tell apart only by their text.

Many causes share one status code. These texts are formats: the servers never reword them.
"""

from enum import Enum


class ErrorText(Enum):
    """Lists the causes of errors that only their text identifies.

    Each value has the lowercase phrases, any of which identifies the cause.
    """

    NO_SPACE = ("space exceeded",)
    COMPACTED = ("compacted",)
    LEASE_EXISTS = ("lease already exists",)
    HISTORY_EXCLUDED = ("--history-exclude",)
    TOO_MANY_OPERATIONS = ("too many operations",)
    TOO_LARGE = (
        "too large",  # --max-request-bytes, or the limit on the body of an HTTP request
        "larger than max",  # gRPC's limit on a request or a response
    )

    OVERLOADED = ("too many requests",)

    NO_USER = ("user name is empty",)
    PERMISSION_DENIED = ("permission denied",)
    STALE_TOKEN = (
        "invalid auth token",
        "revision of auth store is old",
        "revision in header is old",  # etcd 3.4 sends this one with status 500
    )

    UNHEALTHY_CLUSTER = (
        "unhealthy cluster",
        "not enough started members",
        "status code 500",  # all that v2 says in both cases
    )
    LEADER_CHANGED = ("leader changed",)
    NO_STABLE_LEADER = ("leader changed", "no leader", "timed out")
    UNKNOWN_MEMBER = ("member not found",)
    SENT_TO_LEARNER = ("not supported for learner",)
    NOT_PROMOTABLE = ("only promote a learner",)
    """The member is a voter already, unless LEARNER_LAGS matches too."""
    LEARNER_LAGS = ("in sync with leader",)

    def matches(self, error: Exception | str | None) -> bool:
        text = str(error).lower()
        return any(phrase in text for phrase in self.value)


REJECTED_BEFORE_PROPOSAL = (
    "etcdserver: too many requests",
    "etcdserver: too many watchers",
    "etcdserver: a standby accepts no writes",
    "etcdserver: mvcc: database space exceeded",
)
"""With exactly these causes of v2's error 300, the request has certainly had no effect."""
