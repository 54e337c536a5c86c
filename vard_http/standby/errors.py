"""Why following or a takeover does not continue. The texts reach /metrics, so none names a key."""

from collections.abc import Sequence


class Interrupted(Exception):
    """Another attempt may succeed."""


class SnapshotNeeded(Interrupted):
    """A watch cannot deliver the next revisions."""


class Diverged(Exception):
    """The source does not continue the history that the standby has."""

    def __init__(self, reason: str, keys: Sequence[bytes] = ()) -> None:
        super().__init__(reason)
        self.keys = keys


class Refused(Exception):
    """A takeover or a promotion would not be safe."""
