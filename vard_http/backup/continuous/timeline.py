"""Lists and deletes the pieces of one timeline, and no other file. Every method blocks."""

from collections.abc import Iterator
from itertools import takewhile

from vard_http.backup.continuous.pieces import (
    FULL,
    SEGMENT,
    Piece,
    format_index,
    name_prefix,
    parse_piece,
)
from vard_http.backup.places.place import Place


class TimelineFiles:
    def __init__(self, place: Place, cluster_id: int, timeline: int) -> None:
        self._place = place
        self._prefixes = {kind: name_prefix(cluster_id, timeline, kind) for kind in (FULL, SEGMENT)}

    def newest(self) -> tuple[Piece | None, list[Piece]]:
        """Returns the newest full backup and the segments after it."""
        fulls = list(self._list(FULL))
        if not fulls:
            return None, list(self._list(SEGMENT))
        return fulls[-1], list(self._list(SEGMENT, fulls[-1].index + 1))

    def prune(self, keep: int) -> None:
        """Keeps `keep` full backups, and every segment that leads beyond the oldest of them."""
        fulls = list(self._list(FULL))
        if not fulls:
            return
        oldest = fulls[-keep:][0]
        # In this order, an interruption leaves no full backup that lacks its segments.
        self._place.delete(piece.name for piece in fulls[:-keep])
        unneeded = takewhile(lambda piece: piece.index <= oldest.index, self._list(SEGMENT))
        self._place.delete([piece.name for piece in unneeded])

    def discard_unfinished(self, kind: str) -> None:
        self._place.discard_unfinished(self._prefixes[kind])

    def _list(self, kind: str, first_index: int = 0) -> Iterator[Piece]:
        prefix = self._prefixes[kind]
        after = prefix + format_index(first_index) if first_index else ""
        return filter(None, map(parse_piece, self._place.files(prefix, after)))
