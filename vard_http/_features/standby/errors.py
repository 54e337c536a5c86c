"""Why following or a takeover does not continue. The texts reach /metrics, so none names a key."""

from collections.abc import Sequence


class Interrupted(Exception):
    """Another attempt may succeed."""


class SnapshotNeeded(Interrupted):
    """A watch cannot deliver the next revisions."""


class Postponed(Interrupted):
    """A snapshot would harm the source now."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason)
        self.remedy = remedy


class Diverged(Exception):
    """The source does not continue the history that the standby has."""

    def __init__(self, reason: str, keys: Sequence[bytes] = ()) -> None:
        super().__init__(reason)
        self.keys = keys


class Replaced(Diverged):
    """One member is behind the standby, or in another cluster. The others may be intact."""


class OtherCluster(Replaced):
    """Its cluster ID differs, so it can never be mistaken for the source."""


class Refused(Exception):
    """A takeover or a promotion would not be safe."""
