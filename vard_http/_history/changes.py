"""Lists the changes of one key, newest first, from both sources of the key history."""

from collections.abc import AsyncIterator
from typing import Any, Final, NamedTuple

import msgspec

from vard_http._api.http.service import Service
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._history.old_values import shown_values
from vard_http._history.queries import (
    order_of_change,
    stored_changes,
)
from vard_http._history.request import (
    UNLIMITED,
    HistoryQuery,
)
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import (
    V2,
    V3,
    Change,
    HistoryRules,
)
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.past import changes_of, is_hidden, oldest_revision
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.v2 import Node
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

VALUE_PREVIEW_BYTES: Final = 160
"""A list of changes shows this much of each value, unless whole values are requested."""

MAX_CHANGES_PER_RESPONSE: Final = 30

MAX_VALUE_BYTES_PER_RESPONSE: Final = 4 << 20
"""A list of changes ends with the value that takes it past this size."""


class KeyState(NamedTuple):
    """Holds a key's value from `revision` on, and the change that set it (unknown if `at` is 0)."""

    revision: int
    value: bytes | None
    at: int = 0
    by: str = ""
    action: str = ""
    version: int = 0
    is_withheld: bool = False
    """True if only root may see the value, which is then None."""


async def list_changes(service: Service, query: HistoryQuery) -> dict[str, Any]:
    """Returns one page of a key's changes, newest first, as the body of the response."""
    changes: list[dict[str, Any]] = []
    size = 0
    more = False
    async for state in _key_states(service, query):
        if state.revision >= query.before:
            continue
        is_full = len(changes) >= MAX_CHANGES_PER_RESPONSE or size > MAX_VALUE_BYTES_PER_RESPONSE
        # The next page starts before a revision, so a page must not end within one.
        if is_full and state.revision != changes[-1]["revision"]:
            more = True
            break
        changes.append(_state_to_json(state, UNLIMITED if query.whole else VALUE_PREVIEW_BYTES))
        size += len(state.value or b"")
    compacted = service.replica.mvcc.revisions.compacted if query.api == V3 else 0
    return {"changes": changes, "more": more, "compacted": compacted}


async def state_before(service: Service, query: HistoryQuery, revision: int) -> KeyState | None:
    async for state in _key_states(service, msgspec.structs.replace(query, before=revision)):
        if state.revision < revision:
            return state
    return None


def _state_to_json(state: KeyState, max_value_bytes: int) -> dict[str, Any]:
    change = {
        "revision": state.revision,
        "at": state.at // NANOSECONDS_PER_MILLISECOND,
        "by": state.by,
        "action": state.action,
    }
    if state.is_withheld:
        return {**change, "version": state.version, "withheld": True}
    if state.value is None:
        return {**change, "deleted": True}
    value = state.value[:max_value_bytes]
    return {**change, "version": state.version, "bytes": len(state.value), "value": value}


async def _key_states(service: Service, query: HistoryQuery) -> AsyncIterator[KeyState]:
    """Yields the states of a key, newest first, without the values that the client may not see."""
    is_shown = shown_values(service, query)
    replaced_at = None
    async for state in _all_key_states(service, query):
        if query.api == V2:  # A refresh hides when a value began, but not when it ended.
            may_see = replaced_at is None or is_shown(query.key, replaced_at - 1)
        else:
            may_see = is_shown(query.key, state.revision)
        replaced_at = state.revision
        is_withheld = state.value is not None and not may_see
        yield state._replace(value=None, is_withheld=True) if is_withheld else state


async def _all_key_states(service: Service, query: HistoryQuery) -> AsyncIterator[KeyState]:
    """Yields the states of a key, newest first.

    A change in the history table has the author of the state after it, but the value of the state
    before it. Each state therefore takes its value from the next newer change, or from the store.
    """
    replica = service.replica
    revision = 0
    value = None
    yielded: set[tuple[int, str]] = set()
    if query.api == V2:
        node = service.v2_api.store.peek(KEYS_PREFIX + query.key.rstrip(b"/"))
        if isinstance(node, Node):
            revision = node.modified
            value = node.value
    else:
        revisions = replica.mvcc.revisions
        before = query.before
        while True:
            states = _read_v3_states(revisions, replica.v3.history_rules, query.key, before)
            if not states:
                break
            for state in states:
                yielded.add((state.revision, state.action))
                yield state
            before = states[-1].revision
        if revisions.obsolete.has_expired:
            return  # The table does not continue where the rows end.
        revision = oldest_revision(revisions, query.key)
    async for change in _stored_changes_newest_first(replica, query):
        if change.revision > revision > 0:
            continue  # The change was stored twice: by this member, and from a leader.
        if query.api == V3 and change.action == "put" and change.revision != revision:
            break  # The next change, which had this one's value, was stored first and has expired.
        if query.api == V3 and value is not None and change.action != "put":
            break  # So has the change that created the key again.
        # A value's revision can be newer than its change, because a TTL refresh is not recorded.
        if (change.revision, change.action) not in yielded:
            yield KeyState(change.revision, value, change.at, change.by, change.action)
        revision = change.since
        value = change.before
    if value is not None:
        yield KeyState(revision, value)


async def _stored_changes_newest_first(
    replica: ServerReplica, query: HistoryQuery
) -> AsyncIterator[Change]:
    changes = stored_changes(replica, query)
    if query.api == V2:
        async for change in changes:
            yield change
        return
    distinct = dict.fromkeys([change async for change in changes])
    for change in sorted(distinct, key=order_of_change, reverse=True):
        yield change


def _read_v3_states(
    revisions: Revisions, rules: HistoryRules, key: bytes, before: int
) -> list[KeyState]:
    """Returns the next page of a v3 key's states from the MVCC store, newest first."""
    states: list[KeyState] = []
    size = 0
    for row in changes_of(revisions, key, before):
        is_full = len(states) > MAX_CHANGES_PER_RESPONSE or size > MAX_VALUE_BYTES_PER_RESPONSE
        if is_full and row.revision != states[-1].revision:
            break
        if is_hidden(revisions, row, revisions.compacted, rules):
            break
        if row.deleted:
            state = KeyState(row.revision, None, row.at, row.by, "delete")
        else:
            fields = fields_of(row.kv)
            state = KeyState(row.revision, fields.value, row.at, row.by, "put", fields.version)
        states.append(state)
        size += len(row.kv)
    return states
