"""Sorts the files of a place by the cluster and the timeline that they belong to."""

import contextlib
import re
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from vard_http.backup.archive import SUFFIX, ArchiveReader, revision_in
from vard_http.backup.continuous.pieces import Piece, parse_piece
from vard_http.backup.errors import TransferError
from vard_http.backup.places import encryption
from vard_http.backup.places.place import StoredFile
from vard_http.backup.places.times import STAMP_PATTERN, parse_stamp, truncate_time
from vard_http.backup.places.transfer import Source
from vard_http.backup.recovery.target import describe_state
from vard_http.config.identity import format_id


class Single(NamedTuple):
    """A scheduled or manual backup, which no segment continues."""

    time_ns: int
    cluster_id: int
    revision: int
    v2_index: int
    file: StoredFile


class Unreadable(NamedTuple):
    time_ns: int
    file: StoredFile
    error: TransferError


class Timeline(NamedTuple):
    cluster_id: int
    id: int
    parent: int
    pieces: Sequence[Piece]
    """They are in the order of the log."""

    @property
    def label(self) -> str:
        return f"{format_id(self.cluster_id)}-{self.id:x}"


class Catalog(NamedTuple):
    timelines: Sequence[Timeline]
    singles: Sequence[Single]
    """They are in the order of their times."""
    unreadable: Sequence[Unreadable]

    def only(self, label: str) -> "Catalog":
        """Returns the part for a cluster ID, or for a timeline's label. Raises TransferError."""
        timelines = [
            each for each in self.timelines if label in (each.label, format_id(each.cluster_id))
        ]
        singles = [each for each in self.singles if label == format_id(each.cluster_id)]
        if not timelines and not singles:
            raise TransferError(f"there is no backup of {label}, only of {self._choices()}")
        return Catalog(timelines, singles, self.unreadable)

    def lineage(self) -> list[Timeline]:
        """Returns the latest timeline, followed by those from which it was restored in turn.

        Raises TransferError if there are other backups too. The newest of all would be a bad guess:
        it may be that of members which have lost their disks and started empty. A timeline
        also does not replace one that went on beside it, as after a trial of the restore.
        """
        remaining = {timeline.id: timeline for timeline in self.timelines}
        parents = {timeline.parent for timeline in self.timelines}
        lineage = []
        wanted = next((id for id in remaining if id not in parents), 0)
        while wanted in remaining:
            lineage.append(remaining.pop(wanted))
            wanted = lineage[-1].parent
        clusters = {each.cluster_id for each in lineage or self.singles[:1]}
        has_others = any(single.cluster_id not in clusters for single in self.singles)
        has_overlap = any(
            parent.pieces[-1].time_ns > child.pieces[0].time_ns
            for child, parent in pairwise(lineage)
        )
        if remaining or has_others or has_overlap:
            raise TransferError(
                "there are backups of several clusters; choose one with --cluster:"
                f" {self._choices()}"
            )
        return lineage

    def _choices(self) -> str:
        newest: dict[str, Single | Piece] = {
            format_id(single.cluster_id): single for single in self.singles
        }
        newest |= {timeline.label: timeline.pieces[-1] for timeline in self.timelines}
        return ", ".join(
            f"{label} (up to {describe_state(last.revision, last.time_ns)})"
            for label, last in newest.items()
        )


def read_catalog(source: Source) -> Catalog:
    """Lists a place. Raises TransferError if it has no backups, and OSError."""
    by_timeline: dict[tuple[int, int, int], list[Piece]] = defaultdict(list)
    singles = []
    unreadable = []
    for file in source.place.files():
        if piece := parse_piece(file):
            by_timeline[piece.cluster_id, piece.timeline, piece.parent].append(piece)
        elif file.name.removesuffix(encryption.SUFFIX).endswith(SUFFIX):
            try:
                singles.append(read_single(source, file))
            except TransferError as error:
                unreadable.append(Unreadable(file_time(file), file, error))
        elif not file.name.startswith("."):
            # A manual backup can have any name, but so can the operator's other files.
            with contextlib.suppress(TransferError, PermissionError):
                singles.append(read_single(source, file))
    if not (by_timeline or singles or unreadable):
        raise TransferError(f"there is no backup in {source.place.path()}")
    timelines = [
        Timeline(*key, sorted(pieces, key=attrgetter("index", "time_ns")))
        for key, pieces in by_timeline.items()
    ]
    timelines.sort(key=lambda timeline: timeline.pieces[-1].time_ns)
    return Catalog(timelines, sorted(singles), unreadable)


def read_single(source: Source, file: StoredFile) -> Single:
    """Reads only the beginning of the file. Raises TransferError and OSError."""
    with source.open(file.name) as opened:
        reader = ArchiveReader(opened, source.place.path(file.name))
        header = reader.header
        with reader.decoding():
            revision = header.revision or revision_in(reader.chunks())
    return Single(
        header.time_ns or file_time(file), header.cluster_id, revision, header.etcd_index, file
    )


def file_time(file: StoredFile) -> int:
    """Returns the time in a file's name, or else that of its last modification."""
    if match := re.search(STAMP_PATTERN, file.name):
        with contextlib.suppress(ValueError):
            return parse_stamp(match[0])
    return truncate_time(file.modified_ns)
