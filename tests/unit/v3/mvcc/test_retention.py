"""Compaction that the leader decides by itself."""

from __future__ import annotations

from vard_http.v3.mvcc.retention import (
    HOUR_SECONDS,
    PeriodicRetention,
    Retention,
    RevisionRetention,
)


def compacted(retention: Retention, seconds: int, step: float = 1) -> list[tuple[float, int]]:
    """When something was due, and to what revision; a second after the start there are two."""
    found = []
    for number in range(int(seconds / step)):
        now = number * step
        if revision := retention.due(now, int(now) + 1):
            found.append((now, revision))
    return found


def test_revisions_of_the_last_period_are_kept() -> None:
    for now, revision in (found := compacted(PeriodicRetention(100), 1000)):
        assert 99 <= now - revision <= 110
    assert len(found) == 9


def test_a_long_period_is_looked_at_every_hour() -> None:
    found = compacted(PeriodicRetention(10 * HOUR_SECONDS), int(14 * HOUR_SECONDS), step=60)
    assert [round(now / HOUR_SECONDS) for now, _ in found] == [10, 11, 12, 13]


def test_a_number_of_revisions_is_kept() -> None:
    assert compacted(RevisionRetention(500), 1000) == [(600, 101), (900, 401)]
