"""Damages each file of a timeline in turn, and compares `inspect` and `restore` with a model."""

import asyncio
import shutil
from itertools import cycle

import pytest

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.scenarios.locations import (
    change,
    delete,
    failing_uploads,
    truncate,
    until_age,
)
from tests.simulated.simulator.members.scenarios.scenario import BackupScenario
from tests.simulated.simulator.members.scenarios.timelines import (
    Recording,
    fulls_in,
    pieces_in,
    spans_of,
)
from tests.simulated.simulator.members.script import suite
from vard_http._backup.continuous import backlog
from vard_http._backup.continuous.pieces import FULL
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.times import format_time
from vard_http._util.units import NANOSECONDS_PER_SECOND

_MICROSECOND_NS = 1000
_SEGMENT_SECONDS = 2.2


async def _begin(cluster, location, interval):
    recording = Recording(cluster)
    flags = {"backup_continuous": True, "backup_interval": interval, "backup_keep": 100}
    recording.host.boot(**flags, **location.flags)
    await recording.host.serves()
    await until_age(recording.host)
    return recording


async def _record(cluster, location, rng):
    """The timeline gets several full backups, segments that overlap, and a gap."""
    recording = await _begin(cluster, location, "7s")
    await recording.write_for(_SEGMENT_SECONDS, rng)
    with failing_uploads(take_effect=True):
        await recording.write_for(_SEGMENT_SECONDS, rng)
    await recording.write_for(2.5 * _SEGMENT_SECONDS, rng)
    with failing_uploads(), pytest.MonkeyPatch.context() as patch:
        patch.setattr(backlog, "MAX_BACKLOG_BYTES", 0)
        await recording.write_for(_SEGMENT_SECONDS, rng)
    await until_age(recording.host)
    await recording.write_for(1.5 * _SEGMENT_SECONDS, rng)
    await recording.host.shut_down()
    return recording


def _replace(path, rng):
    """The file gets the content of another."""
    others = [each for each in sorted(path.parent.glob(f"*{path.suffix}")) if each != path]
    shutil.copy(rng.choice(others), path)


async def _files_are_damaged(cluster, locations, rng):
    location = locations.any()
    recording = await _record(cluster, location, rng)
    location.check_encryption()
    location.require(recording.data)
    pieces = pieces_in(location)
    fulls = fulls_in(location)
    segments = [piece for piece in pieces if piece not in fulls]
    variants = [{piece: delete} for piece in pieces]
    changed = [*rng.sample(fulls, 2), *rng.sample(segments, 2), segments[-1]]
    variants += [
        {piece: damage} for piece, damage in zip(changed, cycle((_replace, change, truncate)))
    ]
    variants += [dict.fromkeys(fulls, each) for each in (delete, change)]
    variants += [{each: rng.choice((delete, change)) for each in rng.sample(pieces, 3)}]
    _Variant(location, recording, {}).check(rng.sample(recording.states[1:], 4))
    for damages in variants:
        copy = location.copy()
        for piece, damage in damages.items():
            cluster.world.system.trace("nemesis", f"{damage.__name__} {piece.name}")
            damage(copy.directory / piece.name, rng)
        last = recording.states.index(recording.at_index(rng.choice(list(damages)).index))
        near = recording.states[max(1, last - 1) : last + 3]
        _Variant(copy, recording, damages).check([rng.choice(near)])
        await asyncio.sleep(0)  # The simulator takes a long step for an endless loop.


class _Variant:
    def __init__(self, location, recording, damages):
        self._location = location
        self._recording = recording
        self._listed = pieces_in(location)
        self._intact = [piece for piece in self._listed if piece.name not in _names(damages)]
        self._spans = spans_of(self._intact)

    def check(self, states):
        self._check_report()
        self._check_newest()
        for state in states:
            self._check_revision(state.revision)
            self._check_time_before(state)

    def _lacks_segment(self):
        """The gap of an outage, after which a new chain has begun, is no problem."""
        spans = spans_of(self._listed)
        segments = [piece for piece in self._listed if piece.kind != FULL]
        return not spans or any(
            piece.index > last.index and (piece.chain == last.chain or last is spans[-1][1])
            for _, last in spans
            for piece in segments
        )

    def _check_report(self):
        (report,) = self._location.inspect()
        has_problems = self._intact != self._listed or self._lacks_segment()
        require(bool(report["problems"]) == has_problems, "damage_is_noticed", report)
        require(report["verified"] != has_problems, "damage_is_noticed", report)
        ranges = [
            {
                "from_revision": self._recording.at_index(first.index).revision,
                "from_time": format_time(first.time_ns),
                "to_revision": self._recording.at_index(last.index).revision,
                "to_time": format_time(last.time_ns),
            }
            for first, last in self._spans
        ]
        require(report["restorable"] == ranges, "good_backups_restore", (report, ranges))
        if self._spans:
            state = self._recording.at_index(self._spans[-1][1].index)
            keys = state.revision - 1
            expected = (state.revision, keys, len(state.data) - keys)
            found = (report["revision"], report["keys"], report["v2_keys"])
            require(found == expected, "good_backups_restore", (report, expected))

    def _check_newest(self):
        if not self._spans:
            self._location.require_refusal()
            return
        _, last = self._spans[-1]
        data = self._recording.at_index(last.index).data
        if last.index == self._listed[-1].index:
            self._location.require(data)
        else:
            found = self._location.follow_advice(self._location.require_refusal())
            require(found == data, "remedies_work", f"{found}, not {data}")

    def _check_revision(self, revision):
        """It is the last state with that revision that the files lead to."""
        recording = self._recording
        reachable = [
            state
            for first, last in self._spans
            for state in recording.states
            if recording.at_index(first.index).index <= state.index <= last.index
            and state.revision == revision
        ]
        if reachable:
            self._location.require(reachable[-1].data, revision=revision)
        else:
            self._location.require_refusal(revision=revision)

    def _check_time_before(self, state):
        states = self._recording.states
        data = states[states.index(state) - 1].data
        time_ns = state.sent_ns - _MICROSECOND_NS
        found = self._location.restore(time_ns=time_ns)
        is_covered = any(first.time_ns <= time_ns <= last.time_ns for first, last in self._spans)
        is_rightly_refused = isinstance(found, TransferError) and not is_covered
        require(found == data or is_rightly_refused, "restores_are_exact", (time_ns, found, data))


def _names(pieces):
    return {piece.name for piece in pieces}


async def _clock_is_set_back(cluster, locations, rng):
    """A time that the clock has shown twice selects no state, unless `inspect` lists it."""
    location = locations.new()
    recording = await _begin(cluster, location, "1h")
    await recording.write_for(6, rng)
    twice_ns = recording.now_ns - round(3.5 * NANOSECONDS_PER_SECOND)
    recording.host.clock.date -= 8 * NANOSECONDS_PER_SECOND
    await recording.write_for(11, rng)
    await recording.host.shut_down()
    location.require_refusal(time_ns=twice_ns)
    location.require_refusal(time_ns=recording.now_ns + 3600 * NANOSECONDS_PER_SECOND)
    for piece in rng.sample(pieces_in(location), 3):
        location.require(recording.at_index(piece.index).data, time_ns=piece.time_ns)
    *_, before, last = recording.states
    location.require(before.data, time_ns=last.sent_ns - _MICROSECOND_NS)


CASES = suite("damaged_timelines", BackupScenario, (_files_are_damaged, _clock_is_set_back))
