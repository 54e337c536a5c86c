"""The moment to which a restore goes."""

from typing import NamedTuple

from vard_http._backup.locations.times import format_time


class Target(NamedTuple):
    """Selects the last state with a revision, the state at a time, or else the newest state."""

    revision: int | None = None
    time_ns: int | None = None
    last_index: int | None = None
    """The last log entry at `time_ns`, once that has been found."""

    def admits(self, revision: int, time_ns: int) -> bool:
        """Returns whether a state is at or before the target."""
        if self.revision is not None:
            return revision <= self.revision
        return self.time_ns is None or time_ns <= self.time_ns

    def is_after(self, revision: int, time_ns: int) -> bool:
        return self.admits(revision + 1, time_ns + 1)

    def __str__(self) -> str:
        if self.revision is not None:
            return f"revision {self.revision}"
        if self.time_ns is not None:
            return f"the state at {format_time(self.time_ns)}"
        return "the newest state"


def describe_state(revision: int, time_ns: int) -> str:
    return f"revision {revision} at {format_time(time_ns)}"
