"""The client's exceptions, for server errors and for an unreachable cluster.

The codes and messages are etcd's (v2 contract 7).
"""

from collections.abc import Iterable, Mapping


class ClientError(Exception):
    """All errors of this client derive from ClientError."""


BY_CODE: dict[int, type[EtcdError]] = {}
"""Maps etcd's error codes to the subclasses of EtcdError, which register themselves here."""


class EtcdError(ClientError):
    """The server rejected a request to /v2/keys.

    `code`, `message` and `cause` come from the server. `index` is the etcd index at the time of the
    error, or 0 if the request did not reach the store.
    """

    def __init_subclass__(cls, codes: Iterable[int]) -> None:
        BY_CODE.update(dict.fromkeys(codes, cls))

    def __init__(self, code: int, message: str, cause: str = "", index: int = 0) -> None:
        super().__init__(code, message, cause, index)
        self.code = code
        self.message = message
        self.cause = cause
        self.index = index

    def __str__(self) -> str:
        """Formats the error as etcdctl does: `100: Key not found (/a) [7]`."""
        return f"{self.code}: {self.message} ({self.cause}) [{self.index}]"


class KeyNotFound(EtcdError, codes=[100]):
    """100: the key, or a directory above it, does not exist."""


class CompareFailed(EtcdError, codes=[101]):
    """101: `prev_value` or `prev_index` did not match; `cause` shows both sides."""


class NotFile(EtcdError, codes=[102]):
    """102: the operation needs a file, but the key is a directory."""


class NotDirectory(EtcdError, codes=[104]):
    """104: a component of the path is a file instead of a directory."""


class NodeExists(EtcdError, codes=[105]):
    """105: the key exists although `prev_exist=False` was given."""


class RootReadOnly(EtcdError, codes=[107]):
    """107: the root can be neither written nor deleted."""


class DirectoryNotEmpty(EtcdError, codes=[108]):
    """108: the directory has children (hidden ones count), and `recursive` was not given."""


class Unauthorized(EtcdError, codes=[110]):
    """110: the user, or guest, lacks the permission."""


class InvalidRequest(EtcdError, codes=range(200, 300)):
    """201 to 212: the server does not accept a parameter."""


class RaftInternal(EtcdError, codes=[300, 301]):
    """300: the server rejected the request before proposing it, as under overload or with a full
    disk.

    If a write may have been applied, `OutcomeUnknown` is raised instead.
    """


class EventIndexCleared(EtcdError, codes=[401]):
    """401: the event history no longer reaches back to the requested index."""


def etcd_error(code: int, message: str, cause: str, index: int) -> EtcdError:
    """Returns the exception for an error code: its subclass if it has one, else an EtcdError."""
    return BY_CODE.get(code, EtcdError)(code, message, cause, index)


class ApiError(ClientError):
    """The server rejected a request for members, auth or stats, with `status` and `message`.

    After a change, status 500 leaves the outcome open: etcd responds the same way when it rejects a
    membership change and when it times out waiting for the change to commit.
    """

    def __init__(self, status: int, message: str) -> None:
        super().__init__(status, message)
        self.status = status
        self.message = message

    def __str__(self) -> str:
        return f"{self.message} (HTTP status {self.status})"


class ClusterUnavailable(ClientError):
    """No endpoint responded. `errors` maps each endpoint to its reason, in the order tried."""

    _summary = "no endpoint responded"

    def __init__(self, errors: Mapping[str, str]) -> None:
        super().__init__(dict(errors))
        self.errors = dict(errors)

    def __str__(self) -> str:
        reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in self.errors.items())
        return f"{self._summary}: {reasons}"


class OutcomeUnknown(ClusterUnavailable):
    """A write was sent, but no response shows whether it was applied. It may still be applied
    later.

    The write was not retried. The last entry of `errors` is the endpoint that it was sent to.
    """

    _summary = "the write may or may not have happened"


class QuorumReadFailed(ClusterUnavailable):
    """A member has got a linearizable read and has not served it, as happens without a quorum."""

    @staticmethod
    def advice(option: str) -> str:
        """Returns the sentence that names the way to read anyway."""
        return f"If the cluster has no quorum, {option} reads one member's possibly old copy"

    def __str__(self) -> str:
        return f"{super().__str__()}. {self.advice('quorum=False')}"


class InvalidAnswer(ClientError):
    """The response does not have the form of etcd's v2 API. The message quotes its beginning."""


class NotHeld(ClientError):
    """This client does not hold the lock or lead the election, so it has no fencing index."""
