"""Lists the pieces of one timeline, and deletes no other file. Every method blocks."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import takewhile

from vard_http._backup.continuous.pieces import (
    FULL,
    SEGMENT,
    Piece,
    format_index,
    name_prefix,
    parse_piece,
)
from vard_http._backup.incarnation_tag import tag_of_timeline
from vard_http._backup.locations.location import Location, StoredFile
from vard_http._backup.scheduled.retention import count_expired
from vard_http._backup.scheduled.room import Freed


class TimelineFiles:
    def __init__(
        self,
        location: Location,
        cluster_id: int,
        timeline: int,
        listing: Sequence[StoredFile] | None = None,
    ) -> None:
        """Selects the files of one timeline in `location`.

        With a `listing` of the whole location, it makes none itself.
        """
        self._location = location
        self._listing = listing
        self._cluster_id = cluster_id
        self._timeline = timeline
        self._prefixes = {kind: name_prefix(cluster_id, timeline, kind) for kind in (FULL, SEGMENT)}

    def newest(self) -> tuple[Piece | None, list[Piece]]:
        """Returns the newest full backup and the segments after it."""
        fulls = list(self._list(FULL))
        if not fulls:
            return None, list(self._list(SEGMENT))
        return fulls[-1], list(self._list(SEGMENT, fulls[-1].index + 1))

    def prune(
        self,
        keep: int,
        interval_ns: int = 0,
        is_intact: Callable[[Piece, StoredFile], bool] = lambda piece, file: True,
        is_damaged: Callable[[Piece, StoredFile], bool] = lambda piece, file: False,
    ) -> None:
        """Deletes the expired full backups, and the segments that lead beyond no other.

        Those that cannot be checked, as in an archive, expire like the intact ones. Nothing expires
        while the timeline has a fork.
        """
        fulls = dict(self.stored(FULL))
        intact = [piece for piece, file in fulls.items() if is_intact(piece, file)]
        if not intact:
            return
        counted = [piece for piece, file in fulls.items() if not is_damaged(piece, file)]
        if len(counted) >= keep and not self.forks_among(self.children()):
            expired = count_expired([piece.time_ns for piece in counted], keep, interval_ns)
            self._delete_before(
                counted[min(expired, counted.index(intact[-1]))], fulls, self._list(SEGMENT)
            )

    def free(self, size: int, is_intact: Callable[[Piece, StoredFile], bool]) -> Freed:
        """Deletes the oldest files until `size` bytes are freed, up to the newest intact backup.

        It keeps the files up to the index of a fork's first full backup. They include all that
        the other copy has written or inherited.
        """
        stored = dict(self.stored(FULL))
        forked = max((fork.index for fork in self.forks_among(self.children())), default=0)
        fulls = [piece for piece in stored if piece.index > forked]
        if len(fulls) < 2:
            return Freed(0, len(stored), 0)
        segments = list(self._list(SEGMENT, forked + 1))

        def bytes_before(full: Piece) -> int:
            unneeded = (piece for piece in segments if piece.index <= full.index)
            return sum(piece.size for piece in (*fulls[: fulls.index(full)], *unneeded))

        if size <= 0:
            return Freed(0, len(stored), bytes_before(fulls[-1]))
        newest = next((each for each in reversed(fulls) if is_intact(each, stored[each])), fulls[0])
        if newest == fulls[0]:
            return Freed(0, len(stored), 0)
        oldest = next(each for each in fulls[1:] if each == newest or bytes_before(each) >= size)
        self._delete_before(oldest, fulls, segments)
        deleted = fulls.index(oldest)
        return Freed(deleted, len(stored) - deleted, bytes_before(newest) - bytes_before(oldest))

    def _delete_before(
        self, oldest: Piece, fulls: Iterable[Piece], segments: Iterable[Piece]
    ) -> None:
        # In this order, an interruption leaves no full backup that lacks its segments.
        self._location.delete(piece.name for piece in takewhile(lambda each: each != oldest, fulls))
        unneeded = takewhile(lambda piece: piece.index <= oldest.index, segments)
        self._location.delete([piece.name for piece in unneeded])

    def discard_unfinished(self, kind: str) -> None:
        self._location.discard_unfinished(self._prefixes[kind])

    def children(self) -> list[Piece]:
        """Returns the oldest full backup of each timeline that has branched off this one."""
        firsts = []
        after = ""
        while first := next(filter(None, map(parse_piece, self._files("", after))), None):
            firsts.append(first)
            # "~" sorts after the digits, so the next listing skips the rest of that timeline.
            after = name_prefix(first.cluster_id, first.timeline, SEGMENT) + "~"
        return [piece for piece in firsts if piece.parent == self._timeline]

    def forks_among(self, children: Iterable[Piece]) -> list[Piece]:
        """Returns those of `children` whose cluster still needs the files of this timeline.

        A *fork* is a child of the same incarnation, so another copy of this cluster has begun it.
        Either copy may be the original. The other one needs the states from before the fork until
        its own retention has deleted its first full backup.
        """
        own = (self._cluster_id, tag_of_timeline(self._timeline))
        return [
            child
            for child in children
            if child.is_first and (child.cluster_id, tag_of_timeline(child.timeline)) == own
        ]

    def stored(self, kind: str, first_index: int = 0) -> Iterator[tuple[Piece, StoredFile]]:
        prefix = self._prefixes[kind]
        after = prefix + format_index(first_index) if first_index else ""
        for file in self._files(prefix, after):
            if piece := parse_piece(file):
                yield piece, file

    def _files(self, prefix: str, after: str) -> Iterator[StoredFile]:
        if self._listing is None:
            return self._location.files(prefix, after)
        return (
            each for each in self._listing if each.name.startswith(prefix) and each.name > after
        )

    def _list(self, kind: str, first_index: int = 0) -> Iterator[Piece]:
        return (piece for piece, _ in self.stored(kind, first_index))
