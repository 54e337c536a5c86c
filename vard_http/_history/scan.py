"""Lists the versions of many v3 keys between two revisions, in pages.

A Kubernetes namespace is a small part of the keys under many prefixes, so the member filters them.
"""

from collections.abc import Iterator
from typing import Any, Final

from vard_http._history.queries import prefixes_without_history, revision_of_query
from vard_http._history.request import (
    HistoryQuery,
    Scan,
    key_range,
)
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.keys.key_index import Item, bounds
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.past import history_start_time, is_hidden
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.keys.stamps import (
    is_deletion,
    number_of,
    revision_of,
    start_of,
)
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

# A page is one step of the event loop. Reading a row costs as much as this many more bytes.
PAGE_KEYS: Final = 10_000
PAGE_BYTES: Final = 1 << 20
_ROW_COST_BYTES: Final = 4 << 10


def scan_history(replica: ServerReplica, query: HistoryQuery, scan: Scan) -> dict[str, Any]:
    """Returns the body of the response. It is not `complete` if the history begins too late."""
    revisions = replica.mvcc.revisions
    begins_at = history_start_time(revisions)
    wanted = revision_of_query(revisions, query)
    first = min(max(wanted, revisions.obsolete.history_start), revisions.revision)
    last = min(scan.until or revisions.revision, revisions.revision) if scan.changes else first
    rows, lost, after = _read_page(replica, query, scan, first, last)
    unknown = prefixes_without_history(replica, query) if first < revisions.compacted else ()
    return {
        "versions": [_row_to_json(row) for row in rows],
        "after": after,
        "then": first,
        "until": last,
        "complete": first <= wanted,
        "begins_at": begins_at // NANOSECONDS_PER_MILLISECOND,
        "unknown": [*unknown, *(key for key in lost if not key.startswith(unknown))],
    }


def _read_page(
    replica: ServerReplica, query: HistoryQuery, scan: Scan, first: int, last: int
) -> tuple[list[Row], list[bytes], tuple[bytes, int] | None]:
    """Returns rows, lost keys, and the key and the revision after which to continue.

    A lost key existed at `first`, but an earlier --history-exclude has dropped that row.
    """
    revisions = replica.mvcc.revisions
    rules = replica.v3.history_rules
    start, end = bounds(*key_range(query))
    after_key, after_revision = scan.after or (start, 0)
    items, next_key = revisions.visit(max(start, after_key), end, 0, PAGE_KEYS)
    rows = []
    lost = []
    cost = 0
    for item in items:
        if scan.contains not in item.key or not item.key.endswith(scan.suffix):
            continue
        if scan.changes and revision_of(item.last) <= first:
            continue
        if 0 < item.created <= first < revision_of(item.oldest):
            lost.append(item.key)
        for stamp in _stamps(item, first, last, after_revision if item.key == after_key else 0):
            row = revisions.rows.row(number_of(stamp))
            if not is_hidden(revisions, row, revisions.compacted, rules):
                rows.append(row)
            cost += row.size + _ROW_COST_BYTES
            if cost >= PAGE_BYTES:
                return rows, lost, (item.key, row.revision)
    return rows, lost, None if next_key is None else (next_key, 0)


def _stamps(item: Item, first: int, last: int, after: int) -> Iterator[int]:
    """Yields a key's state at `first` and after each revision up to `last`, beyond `after`."""
    stamp = item.before(start_of(max(first, after) + 1))
    if not is_deletion(stamp) and revision_of(stamp) > after:
        yield stamp
    while (following := item.after(stamp)) and revision_of(following) <= last:
        stamp = item.before(start_of(revision_of(following) + 1))
        yield stamp


def _row_to_json(row: Row) -> dict[str, Any]:
    fields = None if row.deleted else fields_of(row.kv)
    return {
        "key": row.key,
        "revision": row.revision,
        "at": row.at // NANOSECONDS_PER_MILLISECOND,
        "by": row.by,
        "value": fields.value if fields else None,
        "created": fields.created if fields else 0,
    }
