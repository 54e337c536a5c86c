"""The two policies of automatic compaction."""

from vard_http._statemachine.mvcc.keys.retention import (
    HOUR_SECONDS,
    PeriodicRetention,
    Retention,
    RevisionRetention,
)


def compacted(retention: Retention, seconds: int, step: float = 1) -> list[tuple[float, int]]:
    """Returns each compaction's time and revision. The store gains one revision per second."""
    compactions = []
    for number in range(int(seconds / step)):
        now = number * step
        if revision := retention.due(now, int(now) + 1):
            compactions.append((now, revision))
    return compactions


def test_periodic_mode_retains_the_revisions_of_the_last_period() -> None:
    compactions = compacted(PeriodicRetention(100), 1000)
    for now, revision in compactions:
        assert 99 <= now - revision <= 110
    assert len(compactions) == 9


def test_periodic_mode_compacts_hourly_if_the_period_is_longer() -> None:
    compactions = compacted(PeriodicRetention(10 * HOUR_SECONDS), int(14 * HOUR_SECONDS), step=60)
    assert [round(now / HOUR_SECONDS) for now, _ in compactions] == [10, 11, 12, 13]


def test_revision_mode_retains_a_number_of_revisions() -> None:
    assert compacted(RevisionRetention(500), 1000) == [(600, 101), (900, 401)]
