"""Turns a state into the rows of plain tables, one row at a time."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from vard_http._backup.contents.sources import State
from vard_http._backup.locations.times import format_time
from vard_http._config.identity import format_id
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine.key_history import V2, V3
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of, parse_index_fields
from vard_http._statemachine.mvcc.keys.past import is_hidden, previous_stamp, rows_since
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.keys.stamps import is_deletion, number_of
from vard_http._statemachine.v2.tree import walk
from vard_http._storage.export import Cells, Table

_LAST_TIME_NS: Final = 253_402_300_799 * 10**9
"""RFC 3339 ends with the year 9999."""

_KEYS: Final = {
    "api": int,
    "key": str,
    "value": str,
    "dir": int,
    "created": int,
    "modified": int,
    "version": int,
    "lease": str,
    "expires": str,
}
_HISTORY: Final = {
    "api": int,
    "revision": int,
    "time": str,
    "author": str,
    "action": str,
    "key": str,
    "previous_value": str,
}
_LEASES: Final = {"id": str, "ttl": int, "key_count": int}
_MEMBERS: Final = {"id": str, "name": str, "learner": int, "peer_urls": str, "client_urls": str}
_LOG: Final = {
    "raft_index": int,
    "term": int,
    "committed": int,
    "time": str,
    "author": str,
    "command": str,
}


def tables_of(state: State) -> list[Table]:
    return [
        Table("keys", _KEYS, _key_rows(state)),
        Table("history", _HISTORY, _history_rows(state)),
        Table("leases", _LEASES, _lease_rows(state)),
        Table("members", _MEMBERS, _member_rows(state)),
        Table("log", _LOG, _log_rows(state)),
    ]


@lru_cache(maxsize=1)  # The writes of a batch share their time.
def time_text(time_ns: int) -> str | None:
    """Returns a time in RFC 3339, or None for 0, which stands for an unknown one or for never."""
    return format_time(min(time_ns, _LAST_TIME_NS)) if time_ns > 0 else None


def _key_rows(state: State) -> Iterator[Cells]:
    for path, node in walk(state.machine.store.peek(KEYS_PREFIX), b""):
        yield (
            V2,
            _cell(path),
            _cell(node.value),
            node.value is None,
            node.created,
            node.modified,
            None,
            None,
            time_text(node.expires),
        )
    revisions = state.v3.revisions
    live = {number_of(item.last) for item in revisions.index.live_between(b"", None)}
    # In the order of the rows, each page of the database is read once.
    for row in rows_since(revisions, 0):
        if row.number in live:
            kv = fields_of(row.kv)
            yield (
                V3,
                _cell(row.key),
                _cell(kv.value),
                False,
                kv.created,
                kv.modified,
                kv.version,
                _lease_id(kv.lease) if kv.lease else None,
                None,
            )


def _history_rows(state: State) -> Iterator[Cells]:
    history = state.history
    for span in history.spans():
        for change in reversed(history.read(span)):
            yield (
                V3 if change.api == V3 else V2,
                change.revision,
                time_text(change.at),
                change.by or None,
                change.action,
                _cell(change.key),
                _cell(change.before),
            )
    revisions = state.v3.revisions
    rules = history.rules

    def previous_value(row: Row) -> bytes | None:
        _, _, version, _ = parse_index_fields(row.kv, row.revision)
        if version == 1:
            return None  # The row has created its key, which saves a lookup.
        stamp = previous_stamp(revisions, row)
        if is_deletion(stamp):
            return None
        previous = revisions.rows.row(number_of(stamp))
        if is_hidden(revisions, previous, revisions.compacted, rules):
            return None
        return fields_of(previous.kv).value

    for row in rows_since(revisions, 0):
        if not is_hidden(revisions, row, revisions.compacted, rules):
            yield (
                V3,
                row.revision,
                time_text(row.at),
                row.by or None,
                "delete" if row.deleted else "put",
                _cell(row.key),
                _cell(previous_value(row)),
            )


def _lease_rows(state: State) -> Iterator[Cells]:
    for lease in state.v3.leases:
        yield _lease_id(lease.id), lease.ttl, len(lease.keys)


def _member_rows(state: State) -> Iterator[Cells]:
    for member in state.machine.cluster.members.values():
        yield (
            format_id(member.id),
            member.name or None,
            member.learner,
            ",".join(member.peer_urls),
            ",".join(member.client_urls),
        )


def _log_rows(state: State) -> Iterator[Cells]:
    for record in state.log:
        time = time_text(record.time_ns)
        yield (
            record.index,
            record.term,
            record.committed,
            time,
            record.author or None,
            record.command,
        )


def _lease_id(lease: int) -> str:
    return f"{lease:016x}"


def _cell(data: bytes | None) -> str | bytes | None:
    """Returns text as a string, and other bytes as they are. SQLite's text ends at a zero byte."""
    if data is None or b"\0" in data:
        return data
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data
