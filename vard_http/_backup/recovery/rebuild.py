"""Rebuilds a state from the pieces of one timeline, and works around damaged ones if it can."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from vard_http._backup.continuous.pieces import (
    FULL,
    Piece,
    entry_checksum,
    plan_route,
    segments_after,
)
from vard_http._backup.continuous.reading import load_segment, open_full
from vard_http._backup.continuous.segment import Record, SegmentHeader
from vard_http._backup.errors import DamagedFile, KeyNeeded, SeveralStates, TransferError
from vard_http._backup.locations.times import format_time
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import Timeline
from vard_http._backup.recovery.replay import Replay, temporary_replay
from vard_http._backup.recovery.target import Target, describe_state
from vard_http._backup.recovery.write_times import (
    Cut,
    WriteTime,
    count_until,
    cut_records,
    is_in_doubt,
    positions_around,
    write_time,
)
from vard_http._backup.status import progress_bar
from vard_http._statemachine import ServerMachine
from vard_http._util import clocks

_MAX_NAMED_STATES: Final = 6

_UNUSABLE: Final = (DamagedFile, OSError)
"""After these errors of one piece, others may still lead to the target."""


def describe_gap(last: Piece, following: Piece) -> str:
    """Says why nothing leads from one piece to a later one."""
    end = following.index if following.kind == FULL else following.after
    entries = f"the log entries {last.index + 1} to {end}"
    if following.chain != last.chain:
        return f"the backup was interrupted after {last.name}, and {entries} are missing"
    return f"the file with {entries} is missing, between {last.name} and {following.name}"


class Rebuild:
    """Goes to the target from the newest intact full backup before it."""

    def __init__(self, source: Source, timeline: Timeline, target: Target) -> None:
        self.damage: dict[Piece, str] = {}
        self.reached_ns = 0
        """A time at which the resulting state was current."""
        self._source = source
        self._timeline = timeline
        self._target = target
        self._cut: Cut | None = None

    @contextmanager
    def run(self, data_dir: Path | None) -> Iterator[tuple[Replay, Piece]]:
        """Yields the state at the target, and the last piece that was read.

        Raises TransferError, which names the last state that can be reached, and OSError.
        """
        if self._target.time_ns is not None:
            with temporary_replay(data_dir, Target()) as empty:
                self._cut = self._find_time(empty.machine, self._target.time_ns)
            self._target = self._target._replace(last_index=self._cut.index)
        while route := plan_route(self._timeline.pieces, self._is_usable):
            with temporary_replay(data_dir, self._target) as replay:
                if last := self._replay(replay, route):
                    self._require_target(replay, last)
                    self.reached_ns = self._time_of(replay, route[0], last)
                    yield replay, last
                    return
        raise self._too_early()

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

    def _find_time(self, machine: ServerMachine, wanted_ns: int) -> Cut:
        """Returns the point in the log whose state was current at `wanted_ns`.

        Raises TransferError unless the files show which state was current at that time.
        """
        pieces = self._timeline.pieces
        for piece in reversed(pieces):
            if piece.time_ns == wanted_ns:  # `inspect` lists these, whatever the clocks did.
                return Cut(piece.index, wanted_ns, is_exact=True, is_witnessed=True)
        return self._search(machine, [piece.time_ns for piece in pieces], wanted_ns)

    def _search(self, machine: ServerMachine, times_ns: list[int], wanted_ns: int) -> Cut:
        """Searches the segments for the state that was current at `wanted_ns`.

        `times_ns` says for each piece until when its state was current.
        """
        pieces = self._timeline.pieces
        now_ns = clocks.time_ns()
        count = count_until(times_ns, wanted_ns, now_ns)
        if count is None:
            raise self._clock_jump(wanted_ns)
        if not count:
            raise self._too_early()
        before = pieces[count - 1]
        while count < len(pieces) and (segment := next(self._segments_after(before), None)):
            try:
                header, records = load_segment(self._source, segment)
            except (*_UNUSABLE, KeyNeeded) as error:
                self.damage[segment] = str(error)
                continue
            records = records[before.index - segment.after :]
            span_ns = (times_ns[count - 1], max(segment.time_ns, times_ns[count]))
            cut = cut_records(machine, records, span_ns, wanted_ns, now_ns)
            if cut is None or is_in_doubt(chain(records, self._records_up_to(before)), wanted_ns):
                raise self._clock_jump(wanted_ns)
            if cut.index < segment.index:
                return cut
            # A leader that was paused dates its last files after its successor's first writes.
            write = self._first_write_of_successor(machine, segment, records[-1].term)
            if write is None or not write.is_exact or write.time_ns > wanted_ns:
                return replace(
                    cut, is_witnessed=cut.is_witnessed or header.complete_ns >= wanted_ns
                )
            corrected_ns = [
                min(time_ns, write.time_ns) if piece.index <= segment.index else time_ns
                for piece, time_ns in zip(pieces, times_ns, strict=True)
            ]
            return self._search(machine, corrected_ns, wanted_ns)
        if count < len(pieces) and pieces[count].index == before.index:
            return Cut(before.index, before.time_ns, is_exact=True, is_witnessed=False)
        route = plan_route(pieces[:count], lambda piece: piece not in self.damage)
        raise self._unreachable(route[-1]) if route else self._too_early()

    def _records_up_to(self, last: Piece) -> list[Record]:
        """Returns the records of a readable segment that ends where `last` does, if any."""
        for piece in self._timeline.pieces:
            if piece.kind != FULL and piece.index == last.index:
                with suppress(*_UNUSABLE, KeyNeeded):
                    return load_segment(self._source, piece)[1]
        return []

    def _first_write_of_successor(
        self, machine: ServerMachine, last: Piece, term: int
    ) -> WriteTime | None:
        """Returns the next write after `last`, if a leader after that of `term` has stored it."""
        for segment in self._segments_after(last):
            try:
                _, records = load_segment(self._source, segment)
            except (*_UNUSABLE, KeyNeeded):
                return None
            if records[-1].term == term:
                return None
            for record in records:
                if record.index > last.index and (write := write_time(machine, record)):
                    return write
        return None

    def _time_of(self, replay: Replay, full: Piece, last: Piece) -> int:
        if self._cut is not None:
            return self._cut.time_ns
        if not replay.is_finished:
            return last.time_ns
        write = replay.target_record and write_time(replay.machine, replay.target_record)
        return write.time_ns if write else full.time_ns

    def _is_usable(self, piece: Piece) -> bool:
        if piece in self.damage:
            return False
        if self._cut is not None:
            return piece.index <= self._cut.index
        return self._target.admits(piece.revision, piece.time_ns)

    def _segments_after(self, last: Piece) -> Iterator[Piece]:
        intact = [piece for piece in self._timeline.pieces if piece not in self.damage]
        return segments_after(last.index, intact)

    def _replay(self, replay: Replay, route: list[Piece]) -> Piece | None:
        """Returns the last piece that was applied, or None if the full backup is unusable."""
        full = route[0]
        with progress_bar("reading", sum(piece.size for piece in route)) as advance:
            source = self._source._replace(advance=advance)
            try:
                with open_full(source, full) as reader:
                    replay.load(reader.chunks(), full.index, reader.header.raft_term)
            except _UNUSABLE as error:
                self.damage[full] = str(error)
                return None
            last = full
            segments = self._segments_after(last)
            while not self._is_reached(replay) and (piece := next(segments, None)):
                try:
                    header, records = _load_continuation(source, last, piece)
                except (*_UNUSABLE, KeyNeeded) as error:
                    self.damage[piece] = str(error)
                    segments = self._segments_after(last)
                    continue
                replay.apply(records, header.history_excluded)
                if not replay.is_finished and replay.revision != piece.revision:
                    raise TransferError(
                        f"{source.location.path(piece.name)} leads to revision {replay.revision},"
                        f" but the cluster was at {piece.revision}, so its members' data differed;"
                        f" give --to-revision {last.revision}"
                    )
                last = piece
            return last

    def _is_reached(self, replay: Replay) -> bool:
        return replay.is_finished or replay.index == self._target.last_index

    def _require_target(self, replay: Replay, last: Piece) -> None:
        target = self._target
        if self._cut is not None:
            if not self._is_reached(replay):
                raise self._unreachable(last)
            is_certain = self._cut.is_exact and not replay.v3.store.is_standby
            if not (is_certain or self._cut.is_witnessed):
                raise SeveralStates(
                    f"cannot restore {target}: changes before it may be missing, because a standby"
                    " was behind its source or a member had restarted. It may stand for any"
                    f" revision up to {self._timeline.pieces[-1].revision}. The last state known to"
                    f" precede it is {describe_state(replay.revision, self._cut.time_ns)}:"
                    f" give --to-revision {replay.revision} --cluster {self._timeline.label}"
                )
        elif target.revision is None:
            if self._pieces_after(last):
                raise self._unreachable(last)
        elif replay.revision != target.revision:
            if replay.is_finished:
                raise TransferError(f"cannot restore {target}: the cluster has skipped it")
            raise self._unreachable(last)

    def _unreachable(self, last: Piece) -> TransferError:
        reasons = [*self.damage.values()]
        if not self._pieces_after(last):
            reasons.append("the backup ends before it, so changes may be missing")
        elif gap := self.gap_after(last):
            reasons.append(gap)
        return TransferError(
            f"cannot restore {self._target}: {'; '.join(reasons)}. The last state that can be"
            f" reached is {describe_state(last.revision, last.time_ns)}:"
            f" give {self._options_for(last)}"
        )

    def _too_early(self) -> TransferError:
        reasons = [*self.damage.values()] or ["no full backup precedes it"]
        fulls = (piece for piece in self._timeline.pieces if piece.kind == FULL)
        if oldest := next((full for full in fulls if full not in self.damage), None):
            reasons.append(f"the oldest state is {describe_state(oldest.revision, oldest.time_ns)}")
        return TransferError(f"cannot restore {self._target}: {'; '.join(reasons)}")

    def _clock_jump(self, wanted_ns: int) -> TransferError:
        pieces = self._timeline.pieces
        times_ns = [piece.time_ns for piece in pieces]
        near = [pieces[at] for at in positions_around(times_ns, wanted_ns, clocks.time_ns())]
        half = _MAX_NAMED_STATES // 2
        shown = dict.fromkeys([*near[:half], *near[-half:], pieces[-1]])
        states = ", ".join(describe_state(each.revision, each.time_ns) for each in shown)
        return SeveralStates(
            f"cannot restore {self._target}: a member's clock has jumped or was wrong, so several"
            f" states may be meant. In their true order, the backup has {states}: give"
            " --to-revision with one of these or one in between, or exactly one of these times"
        )


def _load_continuation(
    source: Source, last: Piece, piece: Piece
) -> tuple[SegmentHeader, list[Record]]:
    path = source.location.path(piece.name)
    header, records = load_segment(source, piece)
    overlap = last.index - piece.after
    checksum = entry_checksum(records[overlap - 1].entry) if overlap else header.previous_checksum
    if checksum != last.checksum:
        raise DamagedFile(f"{path} continues another log than that of {last.name}")
    return header, records
