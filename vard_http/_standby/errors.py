"""Why following or a takeover does not continue. The texts reach /metrics, so none names a key."""

from collections.abc import Sequence


class Interrupted(Exception):
    """Reports a failure after which another attempt may succeed."""


class SnapshotNeeded(Interrupted):
    """Reports that a watch cannot deliver the next revisions."""


class Postponed(Interrupted):
    """Reports that a snapshot would harm the source now."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason)
        self.remedy = remedy


class Diverged(Exception):
    """Reports that the source does not continue the history that the standby has."""

    def __init__(self, reason: str, keys: Sequence[bytes] = ()) -> None:
        super().__init__(reason)
        self.keys = keys


class Replaced(Diverged):
    """Reports that one member is behind the standby, or in another cluster.

    The others may be intact.
    """


class OtherCluster(Replaced):
    """Reports that a member has another cluster ID, so it can never be mistaken for the source."""


class Refused(Exception):
    """Reports that a takeover or a promotion would not be safe."""


class WatchRevoked(Interrupted):
    """The source has ended an open watch, as vard_http does when its authentication is enabled."""
