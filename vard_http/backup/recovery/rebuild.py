"""Rebuilds a state from the pieces of one timeline, and works around damaged ones if it can."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from vard_http.backup.archive import ArchiveReader
from vard_http.backup.continuous.pieces import FULL, Piece, entry_checksum, segments_after
from vard_http.backup.continuous.segment import Record, SegmentHeader, read_segment
from vard_http.backup.errors import DamagedFile, KeyNeeded, TransferError
from vard_http.backup.places.times import format_time
from vard_http.backup.places.transfer import Source
from vard_http.backup.recovery.catalog import Timeline
from vard_http.backup.recovery.replay import Replay, temporary_replay
from vard_http.backup.recovery.target import Target, describe_state
from vard_http.backup.status import progress_bar


@contextmanager
def open_full(source: Source, piece: Piece) -> Iterator[ArchiveReader]:
    with source.open(piece.name) as file:
        reader = ArchiveReader(file, source.place.path(piece.name))
        header = reader.header
        found = (header.cluster_id, header.timeline, header.raft_index)
        if found != (piece.cluster_id, piece.timeline, piece.index):
            raise reader.damaged("its content does not match its name")
        with reader.decoding():
            yield reader


def load_segment(source: Source, piece: Piece) -> tuple[SegmentHeader, list[Record]]:
    path = source.place.path(piece.name)
    with source.open(piece.name) as file:
        header, records = read_segment(file, path)
    if header.stem != piece.stem or len(records) != piece.index - piece.after:
        raise DamagedFile(f"{path} is damaged: its content does not match its name")
    return header, records


def describe_gap(last: Piece, following: Piece) -> str:
    """Says why nothing leads from one piece to a later one."""
    end = following.index if following.kind == FULL else following.after
    entries = f"the log entries {last.index + 1} to {end}"
    if following.chain != last.chain:
        return f"the backup was interrupted after {last.name}, and {entries} are missing"
    return f"the piece with {entries} is missing, between {last.name} and {following.name}"


class Rebuild:
    """Goes to the target from the newest intact full backup before it."""

    def __init__(self, source: Source, timeline: Timeline, target: Target) -> None:
        self.damage: dict[Piece, str] = {}
        self._source = source
        self._timeline = timeline
        self._target = target

    @contextmanager
    def run(self, data_dir: Path | None) -> Iterator[tuple[Replay, Piece]]:
        """Yields the state at the target, and the last piece that was read.

        Raises TransferError, which names the last state that can be reached, and OSError.
        """
        fulls = [piece for piece in self._timeline.pieces if piece.kind == FULL]
        for full in filter(self._is_admitted, reversed(fulls)):
            with temporary_replay(data_dir, self._target) as replay:
                if last := self._replay(replay, full):
                    self._require_target(replay, last)
                    yield replay, last
                    return
        reasons = [*self.damage.values()] or ["no full backup precedes it"]
        if oldest := next((full for full in fulls if full not in self.damage), None):
            reasons.append(f"the oldest state is {describe_state(oldest.revision, oldest.time_ns)}")
        raise TransferError(f"cannot restore {self._target}: {'; '.join(reasons)}")

    def gap_after(self, last: Piece) -> str | None:
        """Describes what is missing after the last piece that could be applied, if anything."""
        later = self._pieces_after(last)
        return describe_gap(last, later[0]) if later and later[0] not in self.damage else None

    def _pieces_after(self, last: Piece) -> list[Piece]:
        return [piece for piece in self._timeline.pieces if piece.index > last.index]

    def _options_for(self, last: Piece) -> str:
        """Returns the options that select exactly the state after `last`.

        Its revision can recur in another timeline, and beyond a gap without writes of v3 keys.
        """
        later = self._pieces_after(last)
        moment = f"--to-revision {last.revision}"
        if any(piece.kind == FULL and piece.revision == last.revision for piece in later):
            moment = f"--to-time {format_time(last.time_ns)}"
        return f"{moment} --cluster {self._timeline.label}"

    def _is_admitted(self, piece: Piece) -> bool:
        return self._target.admits(piece.revision, piece.time_ns)

    def _segments_after(self, last: Piece) -> Iterator[Piece]:
        intact = [piece for piece in self._timeline.pieces if piece not in self.damage]
        return segments_after(last.index, intact)

    def _replay(self, replay: Replay, full: Piece) -> Piece | None:
        """Returns the last piece that was applied, or None if `full` is damaged."""
        needed = [full, *filter(self._is_admitted, self._segments_after(full))]
        with progress_bar("reading", sum(piece.size for piece in needed)) as advance:
            source = self._source._replace(advance=advance)
            try:
                with open_full(source, full) as reader:
                    replay.load(reader.chunks(), full.index, reader.header.raft_term)
            except (DamagedFile, FileNotFoundError) as error:
                self.damage[full] = str(error)
                return None
            last = full
            segments = self._segments_after(last)
            while not replay.is_finished and (piece := next(segments, None)):
                try:
                    _apply_segment(source, replay, last, piece)
                except (DamagedFile, KeyNeeded, FileNotFoundError) as error:
                    self.damage[piece] = str(error)
                    segments = self._segments_after(last)
                else:
                    last = piece
            return last

    def _require_target(self, replay: Replay, last: Piece) -> None:
        target = self._target
        later = self._pieces_after(last)
        is_time_reached = target.time_ns is not None and target.time_ns <= last.time_ns
        if target.revision is not None:
            if replay.revision == target.revision:
                return
            if replay.is_finished:
                raise TransferError(f"cannot restore {target}: the cluster has skipped it")
        elif replay.is_finished or not later or is_time_reached:
            return
        reasons = [*self.damage.values()]
        if not later:
            reasons.append("the backup ends before it")
        elif gap := self.gap_after(last):
            reasons.append(gap)
        raise TransferError(
            f"cannot restore {target}: {'; '.join(reasons)}. The last state that can be reached is"
            f" {describe_state(last.revision, last.time_ns)}: give {self._options_for(last)}"
        )


def _apply_segment(source: Source, replay: Replay, last: Piece, piece: Piece) -> None:
    """Raises DamagedFile only before it has changed the state."""
    path = source.place.path(piece.name)
    header, records = load_segment(source, piece)
    overlap = last.index - piece.after
    checksum = entry_checksum(records[overlap - 1].entry) if overlap else header.previous_checksum
    if checksum != last.checksum:
        raise DamagedFile(f"{path} continues another log than that of {last.name}")
    replay.apply(records, header.history_excluded)
    if not replay.is_finished and replay.revision != piece.revision:
        raise TransferError(
            f"{path} leads to revision {replay.revision}, but the cluster was at {piece.revision},"
            f" so its members' data differed; give --to-revision {last.revision}"
        )
