"""Reads the state that `vard-http restore` is asked for, from a file or a place."""

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from vard_http.backup import archive
from vard_http.backup.archive import Content
from vard_http.backup.continuous import segment
from vard_http.backup.continuous.pieces import Piece
from vard_http.backup.errors import DamagedFile, TransferError
from vard_http.backup.etcd import read_snapshot_file
from vard_http.backup.places.address import is_url
from vard_http.backup.places.place import StoredFile
from vard_http.backup.places.times import format_time
from vard_http.backup.places.transfer import Source
from vard_http.backup.recovery.catalog import Catalog, Single, Timeline, read_catalog
from vard_http.backup.recovery.rebuild import Rebuild
from vard_http.backup.recovery.spool import Spool
from vard_http.backup.recovery.target import Target, describe_state
from vard_http.backup.status import progress_bar
from vard_http.backup.target_directory import scratch_directory
from vard_http.util.units import NANOSECONDS_PER_SECOND

MAX_CLOCK_SKEW_NANOSECONDS: Final = NANOSECONDS_PER_SECOND
"""The backups of two members may be out of order by this much."""


def read_file(
    source: Source, file: StoredFile, data_dir: Path | None, *, skip_hash_check: bool = False
) -> Content:
    """Reads a backup or a snapshot of etcd. Raises TransferError and OSError."""
    path = source.place.path(file.name)
    with (
        progress_bar("reading", file.size) as advance,
        source._replace(advance=advance).open(file.name) as opened,
    ):
        if opened.peek().startswith(archive.MAGIC):
            return archive.read_content(opened, path, Spool(data_dir))
        if opened.peek().startswith(segment.MAGIC):
            raise TransferError(f"{path} holds only changes; give its place, {source.place.path()}")
        if not is_url(path) and not source.is_encrypted(file.name):
            return read_snapshot_file(Path(path), data_dir, skip_hash_check=skip_hash_check)
        # etcd's format cannot be read as a stream.
        with scratch_directory(data_dir) as directory:
            copy = Path(directory, "snapshot")
            with copy.open("wb") as written:
                shutil.copyfileobj(opened, written)
            try:
                return read_snapshot_file(copy, data_dir, skip_hash_check=skip_hash_check)
            except TransferError as error:
                raise TransferError(str(error).replace(str(copy), path)) from error


def read_place(source: Source, target: Target, cluster: str, data_dir: Path) -> Content:
    """Returns exactly the state at `target`. Raises TransferError and OSError."""
    catalog = read_catalog(source)
    if not catalog.timelines and not catalog.singles:
        raise catalog.unreadable[-1].error
    if cluster:
        catalog = catalog.only(cluster)
    timeline = _choose_timeline(catalog.lineage(), target)
    singles = [each for each in catalog.singles if target.admits(each.revision, each.time_ns)]
    if timeline is None or (singles and _is_closer(source, singles[-1], timeline, target)):
        return _read_single(source, catalog, singles, target, data_dir)
    _require_none_unreadable(catalog, timeline.pieces[-1], target)
    return _read_timeline(source, timeline, target, data_dir)


def _admitted(timeline: Timeline, target: Target) -> list[Piece]:
    return [piece for piece in timeline.pieces if target.admits(piece.revision, piece.time_ns)]


def _choose_timeline(lineage: Sequence[Timeline], target: Target) -> Timeline | None:
    """Returns the latest timeline that had begun at the target."""
    for timeline in lineage:
        oldest = timeline.pieces[0]
        # If retention has deleted its beginning, the parent may have other data at that revision.
        if _admitted(timeline, target) or not oldest.is_first:
            return timeline
        if oldest.origin and target.is_after(*oldest.origin):
            return timeline
    return lineage[-1] if lineage else None


def _is_closer(source: Source, single: Single, timeline: Timeline, target: Target) -> bool:
    """Returns whether a single backup has what the timeline lacks. Raises TransferError."""
    if not _admitted(timeline, target):
        return True
    last = timeline.pieces[-1]
    if target.revision is not None:
        return last.revision < single.revision == target.revision
    is_newer = single.cluster_id == last.cluster_id and single.time_ns > last.time_ns
    if is_newer and single.revision < last.revision:
        raise TransferError(
            f"the cluster has lost data between {describe_state(last.revision, last.time_ns)} and"
            f" {_describe(source, single)}; give that file, or --cluster {timeline.label}"
        )
    return is_newer


def _read_timeline(source: Source, timeline: Timeline, target: Target, data_dir: Path) -> Content:
    rebuild = Rebuild(source, timeline, target)
    with rebuild.run(data_dir) as (replay, last):
        chunks = Spool(data_dir)
        with progress_bar("copying", replay.v3.size) as advance:
            for chunk in replay.applier_chunks():
                chunks.append(chunk)
                advance(len(chunk))
    note = f"restoring revision {replay.revision} from the continuous backup {timeline.label}"
    if not replay.is_finished:
        note += f", as of {format_time(last.time_ns)}"
        if gap := rebuild.gap_after(last):
            note += f"; {gap}"
    notes = [*(f"skipped: {reason}" for reason in rebuild.damage.values()), note]
    seed = f"{timeline.id:x}-{replay.term}-{replay.index}-{replay.revision}"
    return Content(
        replay.machine, timeline.cluster_id, replay.index, replay.term, seed, chunks, notes
    )


def _read_single(
    source: Source, catalog: Catalog, admitted: Sequence[Single], target: Target, data_dir: Path
) -> Content:
    if not admitted:
        oldest = _describe(source, catalog.singles[0])
        raise TransferError(f"cannot restore {target}: the oldest state is {oldest}")
    single = admitted[-1]
    if target.revision not in (None, single.revision):
        raise TransferError(
            f"cannot restore {target}: no continuous backup covers it. The last state before it is"
            f" {_describe(source, single)}"
        )
    _require_none_unreadable(catalog, single, target)
    if target == Target():
        _require_one_history(source, admitted)
    try:
        content = read_file(source, single.file, data_dir)
    except DamagedFile as error:
        for earlier in reversed(admitted[:-1]):
            if _is_intact(source, earlier):
                state = _describe(source, earlier)
                raise DamagedFile(
                    f"{error}. The last state that can be reached is {state}"
                ) from None
        raise
    return replace(content, notes=[f"restoring {_describe(source, single)}"])


def _require_one_history(source: Source, singles: Sequence[Single]) -> None:
    """Raises TransferError if the newest backup is behind a clearly older one of its cluster ID.

    Members that lose their disks and start again with the same flags get the same IDs.
    """
    newest = singles[-1]
    for older in reversed(singles):
        is_ahead = older.revision > newest.revision or older.v2_index > newest.v2_index
        is_older = older.time_ns < newest.time_ns - MAX_CLOCK_SKEW_NANOSECONDS
        if is_ahead and is_older and older.cluster_id == newest.cluster_id:
            raise TransferError(
                f"the cluster has lost data between {_describe(source, older)} and"
                f" {_describe(source, newest)}; give the file that you want"
            )


def _require_none_unreadable(catalog: Catalog, chosen: Single | Piece, target: Target) -> None:
    """Raises TransferError if a file that cannot be read may be closer to the target."""
    if target.revision is not None:
        return
    for each in catalog.unreadable:
        if each.time_ns > chosen.time_ns and target.admits(chosen.revision, each.time_ns):
            raise TransferError(
                f"{each.error}. The last state that can be reached is"
                f" {describe_state(chosen.revision, chosen.time_ns)}:"
                f" give --to-revision {chosen.revision}"
            )


def _is_intact(source: Source, single: Single) -> bool:
    try:
        with source.open(single.file.name) as file:
            archive.ArchiveReader(file, single.file.name).check()
    except DamagedFile:
        return False
    return True


def _describe(source: Source, single: Single) -> str:
    state = describe_state(single.revision, single.time_ns)
    return f"{state}, in {source.place.path(single.file.name)}"
