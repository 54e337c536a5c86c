"""Says why a stored backup cannot be verified, and limits how often it is replaced."""

from collections.abc import Callable
from typing import Final

from vard_http._backup.locations.address import is_url
from vard_http._backup.locations.location import Location, StoredFile
from vard_http._util.backoff import Backoff

NOT_LISTED: Final = "the location does not list the file as it was written"
DAMAGED: Final = "a file of the backup is damaged or unreadable"
ARCHIVED: Final = (
    "a file of the backup is in an archive class such as GLACIER, where it cannot be verified: keep"
    " new objects in a storage class that can be read at once"
)

_BUCKET_PAUSES_SECONDS: Final = (0.5, 1.0, 2.0, 4.0)
"""Their sum is less than the time that a stopping member has for its last upload."""


def cause_for(file: StoredFile) -> str:
    """Returns why a listed file is not intact."""
    return ARCHIVED if file.is_archived else DAMAGED


def listing_pauses(location: Location) -> tuple[float, ...]:
    """Returns the pauses between listings that lack a new file. A bucket may list it late."""
    return _BUCKET_PAUSES_SECONDS if is_url(location.path()) else ()


class ReplacementPause:
    """Allows one replacement at once, and doubles the pause after each, up to `max_seconds`.

    A replacement may fail for the same cause, and each one costs an upload and stays stored. Only
    time resets the pause, because a file can be intact at first, and be lost a minute later.
    """

    def __init__(
        self, monotonic: Callable[[], float], first_seconds: float, max_seconds: float
    ) -> None:
        self._monotonic = monotonic
        self._max_seconds = max_seconds
        self._pause = Backoff(first_seconds, max_seconds)
        self._until = monotonic()

    @property
    def is_over(self) -> bool:
        return self._monotonic() >= self._until

    def record_replacement(self) -> None:
        now = self._monotonic()
        if now - self._until > self._max_seconds:
            self._pause.reset()
        self._until = now + self._pause.increase()
