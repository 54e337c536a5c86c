"""Finds out what a restore could reach from the files that this member sees.

Every member does so, because a location that only the leader reaches is lost with the leader. Only
the leader reads all files; the others go by the listing, and read what has changed.
"""

import asyncio
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from vard_http._backup.continuous.pieces import FULL, SEGMENT, Piece, plan_route
from vard_http._backup.continuous.reading import verify_piece
from vard_http._backup.continuous.timeline import TimelineFiles
from vard_http._backup.locations.address import is_url
from vard_http._backup.locations.location import Location, StoredFile
from vard_http._backup.scheduled.unverified import NOT_LISTED, cause_for, listing_pauses
from vard_http._backup.scheduled.verifier import Integrity, Verifier
from vard_http._replica.clock import Clock
from vard_http._statemachine.backup_progress import BackupProgress
from vard_http._util import threads

ACTIVITY: Final = "checking the backup"

_SECONDS_PER_PIECE: Final = 0.05
"""Spaces out long listings, so that they take well under 1% of the member's time."""

_BUCKET_LEADER_INTERVALS: Final = 2
_BUCKET_FOLLOWER_INTERVALS: Final = 10
"""A bucket charges for listings. Followers learn from the log when the leader misses a file."""

_FILES_PER_REQUEST: Final = 1000
_LARGE_IDLE_FACTOR: Final = 3
"""With more files, an idle leader's audit takes four requests instead of one, so it is rarer."""


class AuditResult(NamedTuple):
    progress: BackupProgress
    """What the cluster had uploaded before the listing began."""
    listed: list[Piece]
    route: list[Piece]
    """The pieces from which a restore would build the newest state."""
    finished_at: float
    intervals: int = 1
    """The next audit is due after this many."""
    listing: list[StoredFile] | None = None
    """All files of a bucket, if one request has returned them."""
    rejection: str = ""
    """Says why the last full backup or a later piece is listed, but cannot be used."""

    @property
    def problem(self) -> str:
        """Returns why the last full backup and the segments after it do not restore, or ""."""
        if self.is_complete and self._is_latest(self.route[0]):
            return ""
        return self.rejection or NOT_LISTED

    @property
    def is_restorable(self) -> bool:
        """Returns whether the age may rely on `route`, which need not reach the newest state."""
        if not self.route:
            return False
        # A leader can fail before it has recorded its upload.
        is_newer = self.route[0].time_ns > self.progress.full_time_ns
        return is_newer or self._has_trusted_base()

    @property
    def is_complete(self) -> bool:
        if not (self.route and self._has_trusted_base()):
            return False
        expected = max([self.progress.index, *(piece.index for piece in self.listed)])
        return self.route[-1].index >= expected

    def _has_trusted_base(self) -> bool:
        """Returns whether the full backup at the start of `route` can be relied on.

        An older full backup can stand in for the last one only if it could be verified.
        """
        base = self.route[0]
        return not base.is_encrypted or self._is_latest(base)

    def _is_latest(self, base: Piece) -> bool:
        """Returns whether a full backup is the last that the cluster knows of, or follows it."""
        earlier = (piece for piece in self.listed if piece.index <= base.index)
        return self.progress.full_time_ns in (0, *(piece.time_ns for piece in earlier))

    def next_due(self, interval_seconds: float) -> float:
        return self.finished_at + max(
            self.intervals * interval_seconds, len(self.listed) * _SECONDS_PER_PIECE
        )


class Audit:
    def __init__(self, clock: Clock, location: Location) -> None:
        self.result: AuditResult | None = None
        """Is None unless the last audit could read the location."""
        self.verifier = Verifier(location, clock.monotonic)
        self.is_bucket = is_url(location.path())
        self._clock = clock
        self._location = location

    def is_due(self, progress: BackupProgress, interval_seconds: float) -> bool:
        if self.result is None or _base(self.result.progress) != _base(progress):
            return True
        return self._clock.monotonic() >= self.result.next_due(interval_seconds)

    async def run(self, progress: BackupProgress, *, thorough: bool) -> AuditResult:
        """Lists the location, and again while it lacks files that are new. Raises OSError."""
        is_idle = self.result is not None and self.result.progress == progress
        has_new_files = progress.fingerprint and not is_idle
        try:
            result = await self._look(progress, thorough)
            for seconds in listing_pauses(self._location) if has_new_files else ():
                if result.problem != NOT_LISTED:
                    break
                await asyncio.sleep(seconds)
                result = await self._look(progress, thorough)
        except Exception:
            self.result = None
            raise
        if self.is_bucket and result.is_complete:
            intervals = _BUCKET_LEADER_INTERVALS if thorough else _BUCKET_FOLLOWER_INTERVALS
            if is_idle and result.listing is None:
                intervals *= _LARGE_IDLE_FACTOR
            result = result._replace(intervals=intervals)
        self.result = result
        return result

    async def _look(self, progress: BackupProgress, thorough: bool) -> AuditResult:
        listing = await self._list_if_small(progress)
        return await threads.in_thread(self._find_route, progress, listing, thorough)

    async def _list_if_small(self, progress: BackupProgress) -> list[StoredFile] | None:
        """Returns all files of a bucket if one request lists them, and otherwise None.

        A bucket that was too large is tried again after the next full backup.
        """
        last = self.result
        is_large = last and last.listing is None and _base(last.progress) == _base(progress)
        if is_large or not self.is_bucket:
            return None
        files = await threads.in_thread(
            lambda: list(islice(self._location.files(), _FILES_PER_REQUEST))
        )
        return files if len(files) < _FILES_PER_REQUEST else None

    def is_intact(self, piece: Piece, file: StoredFile, *, thorough: bool = False) -> bool:
        """Returns whether the piece's file is intact. Blocks. Raises OSError."""
        read = partial(verify_piece, piece=piece)
        return self.verifier.check(file, read, thorough=thorough) is Integrity.INTACT

    def is_damaged(self, piece: Piece, file: StoredFile) -> bool:
        """Returns whether the piece's file is known to be damaged.

        Blocks. Raises OSError. A file that cannot be checked is neither this nor intact.
        """
        read = partial(verify_piece, piece=piece)
        return self.verifier.check(file, read, thorough=False) is Integrity.DAMAGED

    def _find_route(
        self, progress: BackupProgress, listing: list[StoredFile] | None, thorough: bool
    ) -> AuditResult:
        rejected: list[Piece] = []

        def is_usable(piece: Piece) -> bool:
            # Of an encrypted file from before this process, nothing but the size can be checked.
            is_newest_full = piece.kind == FULL and piece.time_ns == progress.full_time_ns
            has_other_size = is_newest_full and piece.size != progress.full_bytes
            if has_other_size or not self.is_intact(piece, stored[piece], thorough=thorough):
                rejected.append(piece)
                return False
            return True

        files = TimelineFiles(self._location, progress.cluster_id, progress.timeline, listing)
        stored = dict(files.stored(FULL))
        if base := plan_route(stored, is_usable):
            stored.update(files.stored(SEGMENT, base[0].index + 1))
        self.verifier.retain(file.name for file in stored.values())
        route = plan_route(stored, is_usable)
        # An older file is no cause: it is tried only if a newer one is missing or unusable.
        current = (stored[piece] for piece in rejected if piece.time_ns >= progress.full_time_ns)
        rejection = next(map(cause_for, current), "")
        now = self._clock.monotonic()
        return AuditResult(progress, list(stored), route, now, listing=listing, rejection=rejection)


def _base(progress: BackupProgress) -> tuple[int, int, int]:
    return progress.timeline, progress.chain, progress.full_time_ns
