"""Lists the latest changes of v3 keys with their times, which a watch does not have."""

from typing import Final

from vard_http._monitoring.reports.access import is_within
from vard_http._monitoring.reports.messages import Change, ChangesReport
from vard_http._statemachine.mvcc.keys.key_index import KeyRange
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

MAX_CHANGES: Final = 2000
"""A caller that is further behind than this many changes misses the older ones."""

PAGE_BYTES: Final = 1 << 20
"""A page ends with the revision that takes it past this size."""


def changes_after(revisions: Revisions, after: int, ranges: list[KeyRange]) -> ChangesReport:
    """Returns a page of the changes in `ranges` that follow the revision `after`.

    Like a watch, it omits what has been compacted, because only root may see those values.
    """
    # `after` comes from another member, if it is ahead.
    report = ChangesReport([], max(after, revisions.revision), missed=after < revisions.compacted)
    after = max(after, revisions.compacted)
    first = next(rows_since(revisions, after + 1), None) if after < revisions.revision else None
    if first is None:
        return report
    start = max(first.number, revisions.next_number - MAX_CHANGES)
    report.missed |= start > first.number
    size = 0
    for row in revisions.rows.read(start):
        if row.revision > revisions.revision:
            break  # This write is only half applied.
        if size >= PAGE_BYTES and row.revision > after:
            report.revision, report.more = after, True
            break
        after = row.revision
        size += row.size
        if is_within(row.key, ranges):
            value = None if row.deleted else fields_of(row.kv).value
            at = row.at // NANOSECONDS_PER_MILLISECOND
            report.changes.append(Change(row.key, value, row.revision, at))
    return report
