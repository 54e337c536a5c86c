"""POST /vard/history, and the same below /ui: what was done to a key, by whom, and what it was.

Both APIs' keys: v2's changes are kept as they are made (statemachine/key_history.py), v3's are
rows until a
compaction takes them, and then kept, too.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from vard_http.httpapi.scans import flush_history, read_when_storage_idle
from vard_http.replica import ServerReplica, await_callback
from vard_http.v2.api.request import CONTENT_JSON, Request, Response, message_response, not_found
from vard_http.v2.api.service import Service
from vard_http.v2.store import Node, StoreError, errors
from vard_http.v3.mvcc.deferred import read_batches
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.key_history import V2, V3, Change
from vard_http.v3.mvcc.keyvalue import fields_of, key_of
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.mvcc.revisions import FIRST_REVISION, Revisions
from vard_http.v3.mvcc.stamps import is_deletion, size_of

VALUE_PREVIEW_BYTES: Final = 160
"""Of a value in a list."""

MAX_CHANGES_PER_RESPONSE: Final = 30
"""Changes of an answer."""

MAX_VALUE_BYTES_PER_RESPONSE: Final = 4 << 20
"""Of the values of an answer, unless one is longer."""

MAX_POINT_IN_TIME_BYTES: Final = 32 << 20
"""Of all that is told of a moment."""

_FIRST_USER_REVISION: Final = {V2: 64, V3: FIRST_REVISION + 1}
"""No change was missed if the first is as early as that; v2 counts the names of members, too."""

_TOO_MUCH: Final = "Too much has changed since"
_COMPACTED_MEANWHILE: Final = "The keys were compacted while their history was read: try again"

_UNLIMITED: Final = 1 << 62
_NANOSECONDS_PER_MILLISECOND: Final = 1_000_000

_one_query_at_a_time = asyncio.Semaphore(1)


class HistoryQuery(msgspec.Struct):
    """A key of `api` 2 or 3, in base64: of v2 such as `/app/flag`.

    Its changes before revision `before` are wanted (of v2, etcd's index), with `whole` all of their
    values. Or, with a revision `then` or a time `at`, in milliseconds since 1970, what was there at
    that moment and is another now; with `below` of all keys that begin so, in v2 with a slash.
    """

    key: bytes
    api: int = V3
    before: int = _UNLIMITED
    whole: bool = False
    then: int | None = None
    at: int | None = None
    below: bool = False


class KeyState(NamedTuple):
    """What a key was from `revision` on, and the change that made it so; without `at` not known."""

    revision: int
    value: bytes | None
    at: int = 0
    by: str = ""
    action: str = ""
    version: int = 0


async def history(service: Service, request: Request) -> Response:
    """Who may read the key may know its past; others get what a read answers them.

    {"changes": [{"revision": 7, "at": MILLISECONDS SINCE 1970, "by": "USER@ADDRESS" or "ADDRESS" or
    "", "action": "set", "value": BASE64, "bytes": 3, "version": 1}, …], "more": false,
    "compacted": 0}, the last first. One that removed the key has "deleted": true and no value.
    `value` ends after 160 bytes unless `whole` is asked for; `bytes` is how long it is. Of the
    oldest only the value may be known: its `at` is 0. `version` is v3's, or 0; `compacted` is the
    revision before which v3 itself can read nothing.

    To `then` or `at`: {"keys": [{"key": BASE64, "value": BASE64 or null}, …]}: null did not exist.
    404 if the history does not reach back so far. If the history of some of the keys is excluded
    or purged, they are left out, and "unknown" lists their prefixes.
    """
    try:
        asked = msgspec.json.decode(request.body, type=HistoryQuery)
        if asked.api not in (V2, V3) or (asked.api == V2 and not service.v2):
            raise ValueError
    except (msgspec.DecodeError, RecursionError, ValueError):
        return message_response(400, 'The body is to be JSON: {"key": "IN BASE64", "api": 2 or 3}')
    if asked.api == V2:
        asked.key = b"/" + asked.key.strip(b"/")
    if (refused := await _check_read_permission(service, request, asked)) is not None:
        return refused
    async with _one_query_at_a_time:
        await flush_history(service.replica)
        if asked.then is None and asked.at is None:
            told = await _list_changes(service, asked)
        else:
            found = await _values_at(service, asked)
            if isinstance(found, str):
                return message_response(404, found)
            values, unknown = found
            keys = sorted(key for key in values if not key.startswith(unknown))
            told = {"keys": [{"key": key, "value": values[key]} for key in keys]}
            if unknown:
                told["unknown"] = unknown
    return Response(
        200, ((b"Cache-Control", b"no-store"), CONTENT_JSON), msgspec.json.encode(told), cors=False
    )


async def _check_read_permission(
    service: Service, request: Request, asked: HistoryQuery
) -> Response | None:
    """What a read of the same keys is answered, if they may not be read."""
    if asked.api == V2:
        if not service.authorizer.accounts.enabled_uncounted:
            return None
        ask = partial(service.authorizer.authorize, b"GET", asked.key, recursive=asked.below)
        try:
            if await await_callback(
                lambda done: ask(credentials=request.credentials, on_decision=done)
            ):
                return None
        except StoreError as error:
            return service.error_response(error)
        return service.error_response(
            StoreError(errors.UNAUTHORIZED, b"Insufficient credentials", 0)
        )
    if (mounted := service.find_mount(b"/v3/kv/range")) is None:
        return not_found()
    end = _key_range(asked)[1] if asked.below else b""
    body = msgspec.json.encode({"key": asked.key, "range_end": end, "count_only": True})
    # To v3 its own tokens count, not certificates.
    read = msgspec.structs.replace(request, path=b"/v3/kv/range", body=body, peer_names=())
    answer = await mounted[0](service, read)
    return None if answer.status == 200 else answer


def _key_range(asked: HistoryQuery) -> tuple[bytes, bytes]:
    """From which key on, and before which one, all are that may be meant."""
    if not asked.below:
        return asked.key, asked.key + b"\0"
    start = asked.key.rstrip(b"\xff")
    return asked.key, start[:-1] + bytes([start[-1] + 1]) if start else b"\0"


async def _stored_changes(node: ServerReplica, asked: HistoryQuery) -> AsyncIterator[Change]:
    """The changes that are kept of the keys, the last first."""
    kept, inside = node.storage.history, asked.key.rstrip(b"/") + b"/"
    for span in reversed(await read_when_storage_idle(node, kept.spans)):
        for change in await read_when_storage_idle(
            node, partial(kept.read, span, asked.api, *_key_range(asked))
        ):
            if asked.api == V3 or change.key == asked.key or change.key.startswith(inside):
                yield change
        await asyncio.sleep(0)


# One key, change by change.


async def _list_changes(service: Service, asked: HistoryQuery) -> dict[str, Any]:
    told: list[dict[str, Any]] = []
    size, more = 0, False
    async for state in _key_states(service, asked):
        if state.revision >= asked.before:
            continue
        if len(told) == MAX_CHANGES_PER_RESPONSE or size > MAX_VALUE_BYTES_PER_RESPONSE:
            more = True
            break
        told.append(_state_to_json(state, _UNLIMITED if asked.whole else VALUE_PREVIEW_BYTES))
        size += len(state.value or b"")
    compacted = service.replica.v3.store.revisions.compacted if asked.api == V3 else 0
    return {"changes": told, "more": more, "compacted": compacted}


def _state_to_json(state: KeyState, most: int) -> dict[str, Any]:
    told = {
        "revision": state.revision,
        "at": state.at // _NANOSECONDS_PER_MILLISECOND,
        "by": state.by,
    }
    told["action"] = state.action
    if state.value is None:
        return {**told, "deleted": True}
    value = state.value[:most]
    return {**told, "version": state.version, "bytes": len(state.value), "value": value}


async def _key_states(service: Service, asked: HistoryQuery) -> AsyncIterator[KeyState]:
    """What a key was, the last state first.

    A change that is kept tells who made the state after it, and what the state before it was.
    """
    node, revision, value, told = service.replica, 0, None, False
    if asked.api == V2:
        if isinstance(found := service.store.peek(b"/1" + asked.key.rstrip(b"/")), Node):
            revision, value = found.modified, found.value
    else:
        revisions = node.v3.store.revisions
        before = asked.before
        while rows := await read_when_storage_idle(
            node, partial(_read_v3_states, revisions, asked.key, before)
        ):
            for state in rows:
                yield state
            before = rows[-1].revision
        revision = revisions.oldest(asked.key)
        told = revision > 0
    async for change in _stored_changes(node, asked):
        if change.revision > revision > 0:
            continue  # it came twice, from this member and from a leader
        # A value may be newer than its change: to give it a new TTL only is none.
        if not told or change.revision < revision:
            yield KeyState(change.revision, value, change.at, change.by, change.action)
        revision, value, told = change.since, change.before, False
    if value is not None:
        yield KeyState(revision, value)


def _read_v3_states(revisions: Revisions, key: bytes, before: int) -> list[KeyState]:
    """What the next rows of a key of v3 tell."""
    told: list[KeyState] = []
    size = 0
    for row in revisions.changes(key, before):
        if row.deleted:
            told.append(KeyState(row.revision, None, row.at, row.by, "delete"))
        else:
            fields = fields_of(row.kv)
            put = KeyState(row.revision, fields.value, row.at, row.by, "put", fields.version)
            told.append(put)
        size += len(row.kv)
        if len(told) > MAX_CHANGES_PER_RESPONSE or size > MAX_VALUE_BYTES_PER_RESPONSE:
            break
    return told


# Many keys, as they were.


async def _oldest_change(node: ServerReplica, api: int) -> Change | None:
    """The oldest change that is kept of an API."""
    kept = node.storage.history
    for span in await read_when_storage_idle(node, kept.spans):
        changes = await read_when_storage_idle(node, partial(kept.read, span))
        if found := next((one for one in reversed(changes) if one.api == api), None):
            return found
        await asyncio.sleep(0)
    return None


def _prefixes_without_history(node: ServerReplica, asked: HistoryQuery) -> tuple[bytes, ...]:
    """The prefixes of asked keys whose changes since the asked moment are excluded or purged."""
    kept = node.storage.history
    if asked.then is None:
        purges = [
            one for one in kept.purges if one.at > (asked.at or 0) * _NANOSECONDS_PER_MILLISECOND
        ]
    else:
        purges = [one for one in kept.purges if one.last(asked.api) > asked.then]
    return tuple(
        prefix
        for prefix in (*kept.excluded, *(one.prefix for one in purges))
        if asked.key.startswith(prefix) or (asked.below and prefix.startswith(asked.key))
    )


async def _values_at(
    service: Service, asked: HistoryQuery
) -> tuple[dict[bytes, bytes | None], tuple[bytes, ...]] | str:
    """What has changed since, as it was, and the prefixes below which that is not known.

    Else why none of it is known.
    """
    node, v3 = service.replica, asked.api == V3
    revisions, kept = node.v3.store.revisions, node.storage.history
    at, then = (asked.at or 0) * _NANOSECONDS_PER_MILLISECOND, asked.then or 0
    by_time, compacted = asked.then is None, revisions.compacted
    if by_time and v3:
        then = await read_when_storage_idle(node, lambda: revisions.revision_at(at))
    unknown: tuple[bytes, ...] = ()
    if not (v3 and then >= revisions.compacted):
        unknown = _prefixes_without_history(node, asked)
        if asked.key.startswith(unknown):
            return "The history of this key was purged, or is not kept: see --history-exclude"
        if not kept.is_enabled:
            return "This member keeps no history: see --history-bytes"
        first = await _oldest_change(node, asked.api)
        if (
            first is not None
            and first.revision > _FIRST_USER_REVISION[asked.api]
            and (first.at > at if by_time else first.revision > then + 1)
        ):
            return f"The history does not reach back so far: it begins at {first.revision}"
    found: dict[bytes, bytes | None] = {}
    size = 0
    async for change in _stored_changes(node, asked):
        if change.at > at if by_time else change.revision > then:
            found[change.key] = change.before
            size += len(change.key) + len(change.before or b"")
        if size > MAX_POINT_IN_TIME_BYTES:
            return _TOO_MUCH
    if v3:
        if revisions is not node.v3.store.revisions or revisions.compacted != compacted:
            return _COMPACTED_MEANWHILE
        changed = dict(revisions.changed_since(*_key_range(asked), then))
        if (
            size + sum(len(key) + size_of(stamp) for key, stamp in changed.items())
            > MAX_POINT_IN_TIME_BYTES
        ):
            return _TOO_MUCH
        try:
            await _read_values(node, changed, found)
        except StatusError:
            return _COMPACTED_MEANWHILE
    return found, unknown


async def _read_values(
    node: ServerReplica, stamps: dict[bytes, int], found: dict[bytes, bytes | None]
) -> None:
    """Put the values of the rows of `stamps` into `found`, in slices. Raises StatusError."""
    revisions = node.v3.store.revisions
    for key, stamp in stamps.items():
        if is_deletion(stamp):
            found.setdefault(key, None)
    stored = [stamp for stamp in stamps.values() if not is_deletion(stamp)]
    # Nothing more is swept meanwhile: some of these rows may be compacted already.
    with closing(revisions.readers.open(revisions.swept_to)) as reader:
        batches = read_batches(revisions, reader, stored)
        while (
            batch := await read_when_storage_idle(node, partial(next, batches, None))
        ) is not None:
            if isinstance(batch, Pause):
                await asyncio.sleep(0)
            else:
                found.update((key_of(kv), fields_of(kv).value) for kv in batch)
