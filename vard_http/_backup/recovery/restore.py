"""Reads the state that `vard-http restore` is asked for, from a file or a location."""

import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from vard_http._backup import archive
from vard_http._backup.archive_content import Content, read_content
from vard_http._backup.continuous import segment
from vard_http._backup.continuous.pieces import Piece
from vard_http._backup.errors import DamagedFile, TransferError
from vard_http._backup.etcd.snapshot_file import read_snapshot, read_snapshot_file
from vard_http._backup.locations.address import is_url
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.times import format_time
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import (
    Catalog,
    Single,
    Timeline,
    describe_end,
    describe_single,
    read_catalog,
)
from vard_http._backup.recovery.forks import (
    MAX_CLOCK_SKEW_NANOSECONDS as MAX_CLOCK_SKEW_NANOSECONDS,
)
from vard_http._backup.recovery.forks import (
    require_no_clone,
    require_one_log,
    require_same_log,
)
from vard_http._backup.recovery.rebuild import Rebuild
from vard_http._backup.recovery.spool import Spool
from vard_http._backup.recovery.target import Target, describe_state
from vard_http._backup.status import print_status, progress_bar
from vard_http._backup.target_directory import scratch_parent
from vard_http._util import clocks


def read_state(
    source: Source,
    file: StoredFile | None,
    target: Target,
    cluster: str,
    data_dir: Path,
    *,
    skip_hash_check: bool = False,
) -> Content:
    """Returns the state at `target` in `file`, or without one in the source's location.

    Raises TransferError and OSError.
    """
    if file is None:
        print_status(f"looking for {target} in {source.location.path()}")
        return read_location(source, target, cluster, data_dir)
    path = source.location.path(file.name)
    if target.time_ns is not None or cluster:
        raise TransferError(
            f"--to-time and --cluster need a backup location, but {path} is a single file"
        )
    content = read_file(source, file, data_dir, skip_hash_check=skip_hash_check)
    if target.revision not in (None, content.revision):
        raise TransferError(
            f"{path} holds only revision {content.revision}; other revisions need the location of a"
            " continuous backup"
        )
    if content.time_ns:
        print_status(f"restoring {describe_state(content.revision, content.time_ns)}, in {path}")
    return content


def read_file(
    source: Source, file: StoredFile, data_dir: Path | None, *, skip_hash_check: bool = False
) -> Content:
    """Reads a backup or a snapshot of etcd. Raises TransferError and OSError."""
    path = source.location.path(file.name)
    with (
        progress_bar("reading", file.size) as advance,
        source._replace(advance=advance).open(file.name) as opened,
    ):
        if opened.peek().startswith(archive.MAGIC):
            return read_content(opened, path, Spool(data_dir))
        if opened.peek().startswith(segment.MAGIC):
            raise TransferError(
                f"{path} holds only changes; give its location, {source.location.path()}"
            )
        if not is_url(path) and not source.is_encrypted(file.name):
            return read_snapshot_file(Path(path), data_dir, skip_hash_check=skip_hash_check)
        # etcd's format cannot be read as a stream.
        with tempfile.TemporaryFile(dir=scratch_parent(data_dir)) as copy:
            shutil.copyfileobj(opened, copy)
            return read_snapshot(copy, path, data_dir, skip_hash_check=skip_hash_check)


def read_location(source: Source, target: Target, cluster: str, data_dir: Path) -> Content:
    """Returns exactly the state at `target`. Raises TransferError and OSError."""
    catalog = read_catalog(source)
    if not catalog.timelines and not catalog.singles:
        raise catalog.unreadable[-1].error
    if cluster:
        catalog = catalog.only(cluster)
    lineage = catalog.lineage()
    timeline = _choose_timeline(lineage, target)
    if timeline is not None and timeline.incarnation != lineage[-1].incarnation:
        raise _drill_or_recovery(lineage)
    singles = catalog.singles
    if timeline is not None and target.time_ns is None:
        others = {each.id for each in lineage if each is not timeline}
        singles = [
            each
            for each in singles
            if each.incarnation == timeline.incarnation and each.timeline not in others
        ]
    _require_past(catalog, target)
    content = _read_chosen(source, catalog._replace(singles=singles), timeline, target, data_dir)
    notes = [f"skipped: {each.error}" for each in catalog.unreadable]
    if timeline is not None and timeline is not lineage[-1]:
        parent = lineage[lineage.index(timeline) + 1].label
        notes.append(f"this timeline succeeds {parent}; if it is a drill, give --cluster {parent}")
    return replace(content, notes=[*content.notes, *notes])


def _drill_or_recovery(lineage: Sequence[Timeline]) -> TransferError:
    """Returns the error that asks the user to choose between a cluster and those restored from it.

    A drill and a recovery leave the same files, as long as the original cluster is idle or stopped.
    """
    *restored, original = map(describe_end, lineage)
    return TransferError(
        "there are backups of several clusters, and a restored one may be a drill; choose one. The"
        f" original has {original}. Restored from it, latest first: {'; '.join(restored)}"
    )


def _require_past(catalog: Catalog, target: Target) -> None:
    """Raises TransferError if the target's time is in the future.

    A time that `inspect` lists is valid even if it comes from a clock that was ahead.
    """
    if target.time_ns is None or target.time_ns <= clocks.time_ns():
        return
    listed = [piece.time_ns for timeline in catalog.timelines for piece in timeline.pieces]
    if target.time_ns not in (*listed, *(single.time_ns for single in catalog.singles)):
        moment = format_time(target.time_ns)
        raise TransferError(f"--to-time is in the future, at {moment}; check its zone")


def _read_chosen(
    source: Source, catalog: Catalog, timeline: Timeline | None, target: Target, data_dir: Path
) -> Content:
    """Returns the state at `target`, from the timeline or from a single backup.

    A single backup says nothing about later changes, so it serves only its own moment.
    """
    matches = [
        backup
        for backup in catalog.singles
        if target.revision in (None, backup.revision) and target.time_ns in (None, backup.time_ns)
    ]
    if timeline is None and not matches:
        raise _no_single_matches(source, catalog.singles, target)
    if matches:
        require_one_log(source, matches)
        if timeline is None and target.time_ns is None:
            require_no_clone(source, catalog.singles)
        if timeline is not None and target == Target():
            require_same_log(source, matches, timeline)
    if timeline is not None and not (matches and _is_preferred(matches[-1], timeline, target)):
        last = timeline.pieces[-1]
        _require_none_unreadable(catalog, target, last.time_ns, describe_end(timeline))
        try:
            return _read_timeline(source, timeline, target, data_dir)
        except TransferError:
            known = max((piece.index for piece in _admitted(timeline, target)), default=0)
            if not matches or matches[-1].raft_index < known:
                raise
    single = matches[-1]
    _require_none_unreadable(catalog, target, single.time_ns, describe_single(source, single))
    return _read_single(source, catalog, single, timeline, data_dir)


def _admitted(timeline: Timeline, target: Target) -> list[Piece]:
    return [piece for piece in timeline.pieces if target.admits(piece.revision, piece.time_ns)]


def _choose_timeline(lineage: Sequence[Timeline], target: Target) -> Timeline | None:
    """Returns the latest timeline that had begun at the target."""
    for timeline in lineage:
        if any(piece.time_ns == target.time_ns for piece in timeline.pieces):
            return timeline
    for timeline in lineage:
        oldest = timeline.pieces[0]
        # If retention has deleted its beginning, the parent may have other data at that revision.
        if _admitted(timeline, target) or not oldest.is_first:
            return timeline
        if oldest.origin and target.is_after(*oldest.origin):
            return timeline
    return lineage[-1] if lineage else None


def _is_preferred(single: Single, timeline: Timeline, target: Target) -> bool:
    return single.time_ns == target.time_ns or single.raft_index > timeline.pieces[-1].index


def _read_timeline(source: Source, timeline: Timeline, target: Target, data_dir: Path) -> Content:
    rebuild = Rebuild(source, timeline, target)
    with rebuild.run(data_dir) as (replay, last):
        chunks = Spool(data_dir)
        with progress_bar("copying", replay.v3.size) as advance:
            for chunk in replay.applier_chunks():
                chunks.append(chunk)
                advance(len(chunk))
    state = describe_state(replay.revision, rebuild.reached_ns)
    note = f"restoring {state}, from the continuous backup {timeline.label}"
    if replay.v3.store.is_standby:
        note += " of a standby, which lacks what it had not yet copied from its source"
    if target.revision is not None and not replay.is_finished and (gap := rebuild.gap_after(last)):
        note += f"; {gap}"
    notes = [*(f"skipped: {reason}" for reason in rebuild.damage.values()), note]
    seed = f"{timeline.id:x}-{replay.term}-{replay.index}-{replay.revision}"
    return Content(
        replay.machine,
        timeline.cluster_id,
        replay.index,
        replay.term,
        seed,
        chunks,
        notes,
        rebuild.reached_ns,
    )


def _no_single_matches(source: Source, singles: Sequence[Single], target: Target) -> TransferError:
    earlier = [each for each in singles if target.admits(each.revision, each.time_ns)]
    if not earlier:
        oldest = describe_single(source, singles[0])
        return TransferError(f"cannot restore {target}: the oldest state is {oldest}")
    return TransferError(
        f"cannot restore {target}: no continuous backup covers it, so changes may be missing. The"
        f" last state before it is {describe_single(source, earlier[-1])}; give that file"
    )


def _read_single(
    source: Source, catalog: Catalog, single: Single, timeline: Timeline | None, data_dir: Path
) -> Content:
    try:
        content = read_file(source, single.file, data_dir)
    except DamagedFile as error:
        state = timeline and describe_end(timeline)
        for earlier in reversed(catalog.singles[: catalog.singles.index(single)]):
            if timeline is not None and earlier.raft_index <= timeline.pieces[-1].index:
                break
            if _is_intact(source, earlier):
                state = describe_single(source, earlier)
                break
        if state:
            raise DamagedFile(f"{error}. The last state that can be reached is {state}") from None
        raise
    return replace(content, notes=[f"restoring {describe_single(source, single)}"])


def _require_none_unreadable(catalog: Catalog, target: Target, time_ns: int, state: str) -> None:
    """Raises TransferError if a file that cannot be read may be newer than the chosen `state`."""
    if target != Target():
        return
    for each in catalog.unreadable:
        if each.may_be_newest and each.time_ns > time_ns:
            raise TransferError(f"{each.error}. The last state that can be reached is {state}")


def _is_intact(source: Source, single: Single) -> bool:
    try:
        with source.open(single.file.name) as file:
            archive.ArchiveReader(file, single.file.name).check()
    except DamagedFile:
        return False
    return True
