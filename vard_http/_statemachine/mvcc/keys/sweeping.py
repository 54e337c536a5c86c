"""Drops the compacted rows of `Revisions` that are not to stay as key history.

obsolete.py decides which those are. A row that an open reader may need is never dropped.
"""

from typing import Final

from vard_http._statemachine.key_history import HistoryRules
from vard_http._statemachine.mvcc.keys.revisions import NEVER_COMPACTED, Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    DELETION,
    number_of,
    revision_of,
    size_of,
)

NO_HISTORY: Final = HistoryRules()


def sweep_rows(
    revisions: Revisions, limit: int, rules: HistoryRules = NO_HISTORY, now: int = 0
) -> bool:
    """Examines up to `limit` compacted rows, and drops those that are not to stay as history.

    `now` is in nanoseconds since 1970. Returns whether more may remain.
    """
    if not revisions.obsolete.has_checked(rules):
        revisions.swept_to = NEVER_COMPACTED
    has_readable = revisions.release_compacted(limit)
    boundary = revisions.readers.oldest(revisions.compacted)
    expired = _expired(revisions, rules, now)
    revisions.record_live(revisions.current)
    rows, more = revisions.obsolete.take_droppable(
        rules, boundary, expired, limit, revisions.ages.unprotected.revision
    )
    sizes = {}
    for row in rows:
        item = row.item
        # A later row of the key may have been dropped first, and taken this one with it.
        if item.last:
            for old in item.forget(row.stamp + 1):
                sizes[number_of(old)] = size_of(old)
                if old & DELETION and old != row.stamp:
                    revisions.obsolete.deletion_gaps.add(item.key, revision_of(old))
            if not item.last:
                revisions.index.remove(item.key)
    revisions.rows.drop(sizes)
    if has_readable or more:
        return True
    revisions.swept_to = max(revisions.swept_to, boundary)
    return False


def _expired(revisions: Revisions, rules: HistoryRules, now: int) -> int:
    """Returns the last revision that is too old for the history."""
    if not rules.max_row_bytes:
        return revisions.compacted
    if revisions.ages.is_due(revisions.compacted, rules, now):
        revisions.ages.run(revisions.rows, revisions.next_number, rules, now)
    return revisions.ages.too_old.revision
