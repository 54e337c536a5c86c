"""Verifies and describes a file or a location. The structs are the JSON of `vard-http inspect`."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import msgspec

from vard_http._backup import archive
from vard_http._backup.alarms import alarms_among
from vard_http._backup.archive_content import decoding
from vard_http._backup.continuous.pieces import (
    FULL,
    SEGMENT,
    Piece,
    parse_piece,
    segments_after,
)
from vard_http._backup.continuous.reading import load_segment, verify_piece
from vard_http._backup.errors import KeyNeeded, NoChecksum, TransferError
from vard_http._backup.locations.location import Archived, StoredFile
from vard_http._backup.locations.times import format_time
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import Single, Timeline, file_time, read_catalog
from vard_http._backup.recovery.forks import require_one_log
from vard_http._backup.recovery.rebuild import Rebuild, describe_gap
from vard_http._backup.recovery.replay import Replay, temporary_replay
from vard_http._backup.recovery.restore import read_file
from vard_http._backup.recovery.target import Target
from vard_http._backup.status import progress_bar
from vard_http._config.identity import format_id
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import Directory, Node, Store


class Range(msgspec.Struct):
    """Describes a span in which every state from the first to the last can be restored."""

    from_revision: int
    from_time: str
    to_revision: int
    to_time: str


class Report(msgspec.Struct, kw_only=True):
    """Describes the newest state of one cluster in the files. What is unknown is None."""

    kind: str
    cluster: str | None = None
    incarnation: str | None = msgspec.field(default=None, name="history")
    timeline: str | None = None
    time: str | None = None
    revision: int | None = None
    keys: int | None = None
    leases: int | None = None
    v2_index: int | None = None
    v2_keys: int | None = None
    files: int = 1
    size: int
    encrypted: bool = False
    verified: bool = True
    restorable: list[Range] = []
    problems: list[str] = []
    alarms: list[str] | None = None


def inspect_file(source: Source, file: StoredFile) -> Report:
    """Reads one file and returns a report on it.

    Raises OSError. Damage is a problem in the report.
    """
    report = Report(kind="backup", size=file.size, time=format_time(file_time(file)))
    report.encrypted = source.is_encrypted(file.name)
    piece = parse_piece(file)
    if piece is not None:
        report.cluster = format_id(piece.cluster_id)
        report.revision = piece.revision
    with _recording(report, source):
        if piece is not None and piece.kind == SEGMENT:
            report.kind = "changes"
            load_segment(source, piece)
        else:
            _load_file(report, source, file)
    return report


def _load_file(report: Report, source: Source, file: StoredFile) -> None:
    time_ns = file_time(file)
    with source.open(file.name) as opened:
        is_archive = opened.peek().startswith(archive.MAGIC)
    with temporary_replay(None, Target()) as replay:
        if is_archive:
            with (
                progress_bar("reading", file.size) as advance,
                source._replace(advance=advance).open(file.name) as opened,
            ):
                reader = archive.ArchiveReader(opened, source.location.path(file.name))
                with decoding(reader):
                    replay.machine.restore(reader.chunks())
            report.cluster = format_id(reader.header.cluster_id)
            time_ns = reader.header.time_ns or time_ns
        else:
            report.kind = "unknown"
            try:
                content = read_file(source, file, None)
            except NoChecksum as error:
                _add_problem(report, str(error))
                content = read_file(source, file, None, skip_hash_check=True)
            replay.machine.restore(content.chunks())
            report.kind = "etcd snapshot"
        _count(report, replay)
    report.time = time = format_time(time_ns)
    if not report.problems:
        report.restorable = [Range(replay.revision, time, replay.revision, time)]


def inspect_location(source: Source, cluster: str) -> list[Report]:
    """Reads every file, and rebuilds each newest state. Raises TransferError and OSError."""
    catalog = read_catalog(source)
    if cluster:
        catalog = catalog.only(cluster)
    reports = [_inspect_timeline(source, timeline) for timeline in catalog.timelines]
    for incarnation in dict.fromkeys(single.incarnation for single in catalog.singles):
        singles = [single for single in catalog.singles if single.incarnation == incarnation]
        reports.append(_inspect_singles(source, singles))
    if unreadable := catalog.unreadable:
        report = Report(
            kind="backups",
            time=format_time(max(each.time_ns for each in unreadable)),
            files=len(unreadable),
            size=sum(each.file.size for each in unreadable),
            encrypted=all(isinstance(each.error, KeyNeeded) for each in unreadable),
        )
        for each in unreadable:
            _record(report, source, each.error)
        reports.append(report)
    return reports


def _inspect_singles(source: Source, singles: Sequence[Single]) -> Report:
    report = Report(
        kind="backups",
        cluster=format_id(singles[0].cluster_id),
        incarnation=singles[0].incarnation,
        files=len(singles),
        size=sum(single.file.size for single in singles),
        encrypted=all(source.is_encrypted(single.file.name) for single in singles),
    )
    intact = []
    with progress_bar("verifying", report.size) as advance:
        for single in singles:
            name = single.file.name
            with _recording(report, source), source._replace(advance=advance).open(name) as file:
                archive.ArchiveReader(file, source.location.path(name)).check()
                intact.append(single)
    if intact:
        with _recording(report, source):
            _load_file(report, source, intact[-1].file)
            require_one_log(source, intact)
    report.restorable = [_range(single, single) for single in intact]
    return report


def _inspect_timeline(source: Source, timeline: Timeline) -> Report:
    report = Report(
        kind="continuous backup",
        cluster=format_id(timeline.cluster_id),
        incarnation=timeline.incarnation,
        timeline=timeline.label,
        files=len(timeline.pieces),
        size=sum(piece.size for piece in timeline.pieces),
        encrypted=all(piece.is_encrypted for piece in timeline.pieces),
    )
    with progress_bar("verifying", report.size) as advance:
        counted = source._replace(advance=advance)
        usable = [piece for piece in timeline.pieces if _verify(report, counted, piece)]
    spans = _spans(usable)
    report.restorable = [_range(first, last) for first, last in spans]
    _find_missing(report, timeline.pieces)
    if spans:
        _, last = spans[-1]
        report.revision = last.revision
        report.time = format_time(last.time_ns)
        reachable = timeline._replace(pieces=[each for each in usable if each.index <= last.index])
        rebuild = Rebuild(source, reachable, Target())
        with _recording(report, source), rebuild.run(None) as (replay, _):
            _count(report, replay)
    return report


def _verify(report: Report, source: Source, piece: Piece) -> bool:
    """Reads a piece and adds its problems to the report.

    Returns False if the piece is known to be unusable.
    """
    problems = len(report.problems)
    try:
        with _recording(report, source):
            verify_piece(source, piece)
    except FileNotFoundError:  # Retention has deleted it since the listing.
        return False
    return len(report.problems) == problems


def _spans(pieces: Sequence[Piece]) -> list[tuple[Piece, Piece]]:
    """Returns the first and the last piece of each run without a gap."""
    spans: list[tuple[Piece, Piece]] = []
    for piece in pieces:
        if piece.kind != FULL or (spans and piece.index <= spans[-1][1].index):
            continue
        *_, last = piece, *segments_after(piece.index, pieces)
        spans.append((piece, last))
    return spans


def _find_missing(report: Report, pieces: Sequence[Piece]) -> None:
    """Reports the gaps that are not those of an outage from which the backup has recovered."""
    spans = _spans(pieces)
    if not spans:
        _add_problem(report, f"the full backup before {pieces[0].name} is missing")
    for _, last in spans:
        # A full backup can be ahead of the segments, so only a later segment proves a loss.
        later = (each for each in pieces if each.kind == SEGMENT and each.index > last.index)
        following = next(later, None)
        if following and (following.chain == last.chain or last is spans[-1][1]):
            _add_problem(report, describe_gap(last, following))


def _range(first: Piece | Single, last: Piece | Single) -> Range:
    return Range(
        first.revision, format_time(first.time_ns), last.revision, format_time(last.time_ns)
    )


@contextmanager
def _recording(report: Report, source: Source) -> Iterator[None]:
    try:
        yield
    except TransferError as error:
        _record(report, source, error)
    except Archived as error:
        _add_problem(report, str(error))


def _record(report: Report, source: Source, error: TransferError) -> None:
    """Marks the report as unverified because of `error`.

    A wrong key is a problem, whereas no key only leaves the content unverified.
    """
    report.verified = False
    if source.identities or not isinstance(error, KeyNeeded):
        _add_problem(report, str(error))


def _add_problem(report: Report, problem: str) -> None:
    report.verified = False
    report.problems.append(problem)


def _count(report: Report, replay: Replay) -> None:
    count_state(report, replay.machine.store, replay.v3.store)


def count_state(report: Report, v2: Store, v3: MvccStore) -> None:
    """Fills in what the report says about the content of both stores."""
    report.revision = v3.revisions.revision
    report.keys = v3.revisions.count(b"\0", b"\0")  # In etcd's API, this is the range of all keys.
    report.leases = sum(1 for _ in v3.leases)
    report.alarms = alarms_among(v3.alarms.metadata())
    report.v2_index = v2.index
    report.v2_keys = 0
    stack = [v2.peek(KEYS_PREFIX)]
    while stack:
        node = stack.pop()
        if isinstance(node, Directory):
            stack += node.children.values()
        elif isinstance(node, Node):
            report.v2_keys += 1
