"""Orders what gives way on a disk that fills: first the old backups, and then the deleted keys."""

from typing import Final

MAX_WAIT_SECONDS: Final = 5.0
"""Deleting files takes less. If it hangs or nobody does it, writes must not fail for that."""


class OldBackups:
    """Tells the key history whether deleting backups may still end a shortage of disk space."""

    def __init__(self) -> None:
        self.may_exist = False
        """False if the data's disk is known to have no backup that this member can delete."""
        self._short_since: float | None = None

    def report(self, *, may_exist: bool) -> None:
        """Records the result of a look at the backups."""
        self.may_exist = may_exist
        self._short_since = None

    def go_first(self, is_short: bool, now: float) -> bool:
        """Returns whether deleted keys stay for now, although the disk may be short of space."""
        if not is_short:
            self._short_since = None
        elif self._short_since is None:
            self._short_since = now
        elif now - self._short_since > MAX_WAIT_SECONDS:
            self.may_exist = False
        return self.may_exist
