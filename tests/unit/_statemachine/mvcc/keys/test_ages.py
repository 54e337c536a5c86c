"""A wrong clock takes nothing out of the key history early, and keeps nothing in it for long."""

import random

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._statemachine.mvcc.keys.ages import AgingClock, OldRows
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._undo.moments import with_doubt

SECOND = 10**9
DAY = 24 * 3600 * SECOND
START = 1000 * DAY


def test_rows_age_by_the_right_clock():
    rng = random.Random(0)
    for _ in range(200):
        revisions = Revisions(MemoryRows())
        errors = [0, rng.choice((-START + 1, -50 * DAY, 9999 * DAY))]
        right_days = {}
        old = OldRows()
        for day in range(40):
            error = rng.choice(errors) if day % 4 else 0
            revisions.at = now = START + day * DAY
            revisions.at += error
            revisions.put(b"key", b"", 0)
            revisions.commit()
            if not error:
                right_days[revisions.revision] = day
            while old.advance(revisions.rows, revisions.next_number, now, 10 * DAY, 5):
                pass
            for revision, written in right_days.items():
                assert (revision <= old.revision) == (day - written >= 10)


def test_a_row_from_a_clock_in_doubt_ages_from_the_latest_time_that_it_can_have():
    revisions = Revisions(MemoryRows())
    revisions.at = with_doubt(START - 20 * DAY, 20 * DAY)
    revisions.put(b"key", b"", 0)
    revisions.commit()
    old = OldRows()
    for days, revision in ((0, 0), (10, 0), (20, revisions.revision)):
        old.advance(revisions.rows, revisions.next_number, START + days * DAY, 10 * DAY, 5)
        assert old.revision == revision


def clock_after(*times):
    return AgingClock(lambda until: max((at for at in times if at <= until), default=0))


def test_a_jump_ahead_counts_only_after_a_day():
    clock = clock_after()
    assert clock.read(START, 0) == START
    assert clock.read(START + 99 * DAY, 10) == START + 10 * SECOND
    assert clock.read(START + 20 * SECOND, 20) == START + 20 * SECOND
    assert clock.read(START + 99 * DAY, 30) == START + 30 * SECOND
    assert clock.read(START + 100 * DAY, 30 + DAY / SECOND) == START + 100 * DAY


def test_a_start_long_after_the_last_change_counts_as_a_jump():
    assert clock_after(START).read(START + DAY // 2, 0) == START + DAY // 2
    clock = clock_after(START)
    assert clock.read(START + 99 * DAY, 5) == START
    assert clock.read(START + 100 * DAY, 5 + DAY / SECOND) == START + 100 * DAY


def test_a_restart_accepts_a_jump_only_if_it_has_stamped_changes_for_a_day():
    ahead = START + 99 * DAY
    times = (START, ahead, ahead + DAY // 2, ahead + DAY)
    assert clock_after(*times[:3]).read(ahead + DAY - SECOND, 0) == START
    assert clock_after(*times).read(ahead + DAY + SECOND, 0) == ahead + DAY + SECOND
