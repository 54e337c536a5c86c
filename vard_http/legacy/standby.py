"""Limits of the standby in version 0.8. Its backlog is now limited in bytes."""

from typing import Final

MAX_WATCHED_BACKLOG: Final = 50_000
HASH_VALID_SECONDS: Final = 60.0
