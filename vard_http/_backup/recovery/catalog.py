"""Sorts the files of a location by the cluster and the timeline that they belong to."""

import contextlib
import re
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise, starmap
from operator import attrgetter
from typing import NamedTuple

from vard_http._backup.archive import SUFFIX, ArchiveReader
from vard_http._backup.archive_content import decoding, revision_in
from vard_http._backup.continuous.pieces import Piece, parse_piece
from vard_http._backup.errors import NoBackups, TransferError
from vard_http._backup.incarnation_tag import tag_of_timeline
from vard_http._backup.locations import encryption
from vard_http._backup.locations.location import Archived, StoredFile
from vard_http._backup.locations.times import STAMP_PATTERN, parse_stamp, truncate_time
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.target import describe_state
from vard_http._config.identity import format_id


class Single(NamedTuple):
    """Describes a scheduled or manual backup, which no segment continues."""

    time_ns: int
    cluster_id: int
    revision: int
    v2_index: int
    file: StoredFile
    raft_index: int = 0
    raft_term: int = 0
    incarnation_tag: int = 0
    timeline: int = 0
    is_timed: bool = True
    """If not, `time_ns` is only when the file was written, as from a member that had stopped."""
    previous_ns: int = 0

    @property
    def incarnation(self) -> str:
        return _label(self.cluster_id, self.incarnation_tag)


class Unreadable(NamedTuple):
    time_ns: int
    file: StoredFile
    error: TransferError
    may_be_newest: bool = True


class Timeline(NamedTuple):
    cluster_id: int
    id: int
    parent: int
    pieces: Sequence[Piece]
    """They are in the order of the log."""

    @property
    def label(self) -> str:
        return _label(self.cluster_id, self.id)

    @property
    def incarnation(self) -> str:
        return _label(self.cluster_id, tag_of_timeline(self.id))


def _label(cluster_id: int, part: int) -> str:
    return f"{format_id(cluster_id)}-{part:x}"


class Catalog(NamedTuple):
    timelines: Sequence[Timeline]
    singles: Sequence[Single]
    """Those of one incarnation are in the order of its log."""
    unreadable: Sequence[Unreadable]

    def only(self, label: str) -> Catalog:
        """Returns the part for a cluster ID, an incarnation or a timeline. Raises TransferError."""
        label = label.strip().lower()

        def is_selected(each: Timeline | Single) -> bool:
            return label in (each.incarnation, format_id(each.cluster_id))

        if exact := [each for each in self.timelines if each.label == label]:
            return Catalog(exact, [], [])
        timelines = list(filter(is_selected, self.timelines))
        singles = list(filter(is_selected, self.singles))
        if not timelines and not singles:
            raise TransferError(f"there is no backup of {label}, only of {self._choices()}")
        return Catalog(timelines, singles, self.unreadable)

    def lineage(self) -> list[Timeline]:
        """Returns the latest timeline, followed by those from which it was restored in turn.

        Raises TransferError if there are other backups too. The newest of all would be a bad guess:
        it may be that of members which have lost their disks and started empty.
        """
        remaining = {timeline.id: timeline for timeline in self.timelines}
        parents = {timeline.parent for timeline in self.timelines}
        lineage = []
        wanted = next((id for id in remaining if id not in parents), 0)
        while wanted in remaining:
            lineage.append(remaining.pop(wanted))
            wanted = lineage[-1].parent
        incarnations = {backup.incarnation for backup in lineage or self.singles[:1]}
        has_others = any(single.incarnation not in incarnations for single in self.singles)
        if remaining or has_others or not all(starmap(self._succeeds, pairwise(lineage))):
            raise TransferError(
                "there are backups of several clusters; choose one with --cluster:"
                f" {self._choices()}"
            )
        return lineage

    def _succeeds(self, child: Timeline, parent: Timeline) -> bool:
        """Returns False if `child` may be a drill: it was forced, or its parent has gone on."""
        oldest = child.pieces[0]
        times_ns = [piece.time_ns for piece in parent.pieces]
        if child.cluster_id == parent.cluster_id:
            return child.incarnation == parent.incarnation and max(times_ns) <= oldest.time_ns
        times_ns += (
            each.time_ns
            for each in self.singles
            if each.is_timed and each.incarnation == parent.incarnation
        )
        return max(times_ns) <= (oldest.origin or oldest).time_ns

    def _choices(self) -> str:
        newest: dict[str, Single | Piece] = {single.incarnation: single for single in self.singles}
        newest |= {timeline.label: timeline.pieces[-1] for timeline in self.timelines}
        return ", ".join(
            f"{label} (up to {describe_state(last.revision, last.time_ns)})"
            for label, last in newest.items()
        )


def read_catalog(source: Source) -> Catalog:
    """Lists a location. Raises NoBackups and OSError."""
    by_timeline: dict[tuple[int, int, int], list[Piece]] = defaultdict(list)
    singles = []
    unreadable = []
    for file in source.location.files():
        if piece := parse_piece(file):
            by_timeline[piece.cluster_id, piece.timeline, piece.parent].append(piece)
        elif file.name.removesuffix(encryption.SUFFIX).endswith(SUFFIX):
            try:
                singles.append(read_single(source, file))
            except TransferError as error:
                unreadable.append(Unreadable(file_time(file), file, error))
            except FileNotFoundError:
                pass  # Retention has deleted it since the listing.
            except OSError as error:
                # Moving an object to an archive can renew its time of modification.
                is_old = isinstance(error, Archived) and not re.search(STAMP_PATTERN, file.name)
                reason = TransferError(str(error))
                unreadable.append(Unreadable(file_time(file), file, reason, not is_old))
        elif not file.name.startswith("."):
            # A manual backup can have any name, but so can the operator's other files.
            with contextlib.suppress(TransferError, PermissionError, FileNotFoundError, Archived):
                singles.append(read_single(source, file))
    if not (by_timeline or singles or unreadable):
        raise NoBackups(f"there is no backup in {source.location.path()}")
    timelines = [
        Timeline(*key, sorted(pieces, key=attrgetter("index", "time_ns")))
        for key, pieces in by_timeline.items()
    ]
    timelines.sort(key=lambda timeline: timeline.pieces[-1].time_ns)
    singles.sort(key=attrgetter("raft_index", "v2_index", "time_ns"))
    return Catalog(timelines, singles, unreadable)


def read_single(source: Source, file: StoredFile) -> Single:
    """Reads only the beginning of the file. Raises TransferError and OSError."""
    with source.open(file.name) as opened:
        reader = ArchiveReader(opened, source.location.path(file.name))
        header = reader.header
        with decoding(reader):
            revision = header.revision or revision_in(reader.chunks())
    return Single(
        header.time_ns or file_time(file),
        header.cluster_id,
        revision,
        header.etcd_index,
        file,
        header.raft_index,
        header.raft_term,
        header.incarnation_tag,
        header.timeline,
        previous_ns=header.previous_ns,
        # Before 0.8, headers had no revision and no time, but scheduled files had it as a name.
        is_timed=bool(
            header.time_ns or (not header.revision and re.search(STAMP_PATTERN, file.name))
        ),
    )


def file_time(file: StoredFile) -> int:
    """Returns the time in a file's name, or else that of its last modification."""
    if match := re.search(STAMP_PATTERN, file.name):
        with contextlib.suppress(ValueError):
            return parse_stamp(match[0])
    return truncate_time(file.modified_ns)


def describe_single(source: Source, single: Single) -> str:
    state = describe_state(single.revision, single.time_ns)
    earlier = "" if single.is_timed else " or earlier"
    return f"{state}{earlier}, in {source.location.path(single.file.name)}"


def describe_end(timeline: Timeline) -> str:
    last = timeline.pieces[-1]
    return f"{describe_state(last.revision, last.time_ns)}, with --cluster {timeline.label}"
