"""Serves POST /vard/history and /ui/history: who changed a key, when, and to what.

Once a request is parsed and authorized, queries.py or changes.py reads the history.
"""

from functools import partial
from itertools import repeat
from typing import Any, Final

import msgspec

from vard_http._api.common.request import (
    CONTENT_JSON,
    Request,
    Response,
    message_response,
    not_found,
)
from vard_http._api.common.scans import flush_history
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._history.changes import list_changes
from vard_http._history.kubernetes import list_object_changes, render_revisions
from vard_http._history.old_values import ValuesWithheld, is_restricted, require_shown
from vard_http._history.queries import read_past
from vard_http._history.request import (
    MAX_POINT_IN_TIME_BYTES,
    HistoryQuery,
    HistoryUnavailable,
    key_range,
)
from vard_http._history.scan import scan_history
from vard_http._history.summary import summarize
from vard_http._history.times import at_revision, changes_between, states_of
from vard_http._history.undo_plan import undo_plan
from vard_http._history.undo_space import check_space
from vard_http._replica import ReplicaError, await_callback
from vard_http._statemachine.key_history import V2, V3
from vard_http._statemachine.v2 import StoreError
from vard_http._undo.moments import States
from vard_http._undo.plan import OldKey
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

_BUDGET_DIVISOR: Final = 4
"""Past values may take this part of the clients' budget, as their JSON takes twice more."""

_RANGE_PATH: Final = b"/v3/kv/range"
_HEADERS: Final = ((b"Cache-Control", b"no-store"), CONTENT_JSON)
_NOT_STORED: Final = (
    "This member cannot write to its disk, so its history lacks the latest v2 changes:"
    " ask another member, or free some space"
)
_STORED_IN_V3: Final = (
    "v2's keys are stored in v3 (--v2-data), and only v3 has their history:"
    " use --v3 with their prefix"
)


async def history(service: Service, request: Request) -> Response:
    """Responds to a `HistoryQuery`. A client that may not read the key gets a read's error.

    The list of a key's changes, newest first, has this form:

        {"changes": [{"revision": 7, "at": MILLISECONDS SINCE 1970, "by": "USER@ADDRESS",
                      "action": "set", "version": 1, "bytes": 3, "value": BASE64}, ...],
         "more": false, "compacted": 0}

    - `by` may also be just an address, or empty.
    - A deletion has "deleted": true instead of a value, and one that only root may see "withheld".
    - `value` is cut to 160 bytes unless the query has `whole`. `bytes` is its full length.
    - Of the oldest change, only the value may be known. Its `at` is then 0.
    - `version` is the v3 version, or 0. v3 itself cannot read revisions before `compacted`.

    A query with `then` or `at` gets the values at that time, with null for a key that was absent:

        {"keys": [{"key": BASE64, "value": BASE64 or null}, ...]}

    With `leases`, each also has "lease", the "ttl" that would be left by now, and "recreated".
    Keys whose history is excluded or purged are omitted, and "unknown" lists their prefixes. The
    status is 404 if the history does not go back far enough, and 403 if only root may see one of
    the values. With `undo`, the response is a plan
    (undo_plan.py), and nothing is written. With `start`, it has a Past's gaps and next key, as
    "expired", "deletions_start" and "next". With `partial`, it has the first two of these.

    "directories" lists the v2 directories that have been deleted since, each with "key" and "ttl".
    "changed_directories" lists in the same way those that have got a TTL since, or lost theirs.

    The status is also 404 if the keys differ between the states that `at` can stand for. With
    `states`, the response is {"first": REVISION, "last": REVISION}, which encloses those states.
    With `then` and `until`, "changed_at" has revisions in between if the keys differ there.

    Only a client that may take a backup gets the hidden v2 keys below `key`. For others, "unknown"
    has those that have changed, cut off after their underscore.
    """
    query = _parse_query(request.body)
    if query is None:
        return message_response(400, 'The body must be JSON: {"key": "IN BASE64", "api": 2 or 3}')
    now = service.replica.clock.time_ns() // NANOSECONDS_PER_MILLISECOND
    query.behind = 0 if query.now is None else query.now - now
    query.max_bytes = min(MAX_POINT_IN_TIME_BYTES, service.memory.limit // _BUDGET_DIVISOR)
    if query.api == V2:
        if not service.v2:
            return not_found()
        if service.v2_api.store is not service.replica.store:
            return message_response(404, _STORED_IN_V3)
        has_slash = query.key.endswith(b"/")
        query.key = b"/" + query.key.strip(b"/")
        if (query.partial or query.undo) and not service.replica.is_standby:
            # A member that lags would leave out the latest changes. For v3, the Range waits.
            try:
                await service.replica.requests.read_barrier()
            except ReplicaError as error:
                return message_response(503, error.cause)
        rejection = await _check_v2_read(service, request, query.key, recursive=query.below)
        # The permission /shop/* allows a GET of /shop/, but not of /shop.
        if rejection is not None and query.key != b"/" and (has_slash or query.below):
            directory = query.key + b"/"
            rejection = await _check_v2_read(service, request, directory, recursive=query.below)
    else:
        rejection = await _check_v3_read(service, request, query)
    if rejection is not None:
        return rejection
    try:
        query.is_restricted = await is_restricted(service, request, query.api)
    except StoreError as error:
        return service.v2_api.error_response(error)
    if query.api == V2 and query.below and query.hidden:
        # As in the UI's tree: a hidden name can be a secret, and only a backup reveals it.
        denial = await require_administrator(service.v2_api, request, even_with_auth_off=True)
        query.hidden = denial is None
    async with service.history_lock.hold(request.address):
        await service.memory.uncongested(request.address)
        is_stored = await flush_history(service.replica)
        # v2's changes are read only from the disk. Without the latest, values would be wrong.
        if query.api == V2 and not is_stored:
            return message_response(503, _NOT_STORED)
        try:
            result = await _run_query(service, query)
        except HistoryUnavailable as error:
            return message_response(403 if isinstance(error, ValuesWithheld) else 404, str(error))
    # orjson cannot encode bytes. msgspec writes them in base64.
    return Response(200, _HEADERS, msgspec.json.encode(result), cors=False)


def _parse_query(body: bytes) -> HistoryQuery | None:
    """Returns the query, or None if it is invalid."""
    try:
        query = msgspec.json.decode(body, type=HistoryQuery)
    except msgspec.DecodeError, RecursionError, ValueError:
        return None
    if query.api == V2:
        # v2's permissions must not open v3's keys.
        return None if query.scan or query.space else query
    is_plan_of_a_page = query.undo and query.start is not None
    return query if query.api == V3 and not is_plan_of_a_page else None


async def _run_query(service: Service, query: HistoryQuery) -> dict[str, Any]:
    """Returns the body of the response. Raises HistoryUnavailable."""
    if query.states:
        return (await states_of(service.replica, query))._asdict()
    if query.summary:
        return await summarize(service.replica, query, query.summary)
    if query.then is None and query.at is not None:
        query = await _at_revision(service, query)
    if query.scan:
        page = scan_history(service.replica, query, query.scan)
        puts = (each for each in page["versions"] if each["value"] is not None)
        require_shown(service, query, ((each["key"], each["revision"]) for each in puts))
        return page
    if query.space:
        return await check_space(service, query, query.space)
    if query.render or query.then is None:
        query.below = False  # These list one key, and only its values are checked.
    if query.render:
        return await render_revisions(service, query)
    if query.then is None:
        return await (list_object_changes if query.objects else list_changes)(service, query)
    replica = service.replica
    past = await read_past(replica, query)
    existing = (key for key, old in past.keys.items() if old.value is not None)
    require_shown(service, query, zip(existing, repeat(query.then)))
    latest = replica.store.index if query.api == V2 else replica.mvcc.revisions.revision
    if query.undo:
        if query.then > latest:
            raise HistoryUnavailable(f"{query.then} is in the future: the latest is {latest}")
        return await undo_plan(replica, query.api, past, query.key)
    keys = [
        {"key": key, "value": old.value, **(_expiry_to_json(old) if query.leases else {})}
        for key, old in past.keys.items()
    ]
    result: dict[str, Any] = {"keys": keys}
    if query.leases:
        result["revision"] = latest
    if past.unknown_prefixes:
        result["unknown"] = past.unknown_prefixes
    if past.directories:
        result["directories"] = [{"key": key, "ttl": ttl} for key, ttl in past.directories.items()]
    if past.directory_ttls:
        changed = past.directory_ttls.items()
        result["changed_directories"] = [{"key": key, "ttl": ttl} for key, ttl in changed]
    if query.until and not query.start:
        states = States(query.then, query.until)
        result["changed_at"] = await changes_between(replica, query, states)
    if query.start is not None:
        result["next"] = past.next_key
    if query.start is not None or query.partial:
        result["expired"] = past.expired_keys
        result["deletions_start"] = past.deletions_start
    return result


async def _at_revision(service: Service, query: HistoryQuery) -> HistoryQuery:
    """Works like `at_revision`, which reads the whole history, but only once for all pages."""
    question = (query.api, query.key, query.below, query.at)
    asked, revision = service.last_history_time
    if query.start and asked == question:
        return msgspec.structs.replace(query, then=revision, at=None)
    located = await at_revision(service.replica, query)
    if query.start is not None:
        service.last_history_time = (question, located.then)
    return located


def _expiry_to_json(old: OldKey) -> dict[str, Any]:
    return {
        "lease": str(old.lease) if old.lease else None,  # JavaScript's numbers have only 53 bits.
        "ttl": old.ttl,
        "recreated": old.is_recreated,
    }


async def _check_v2_read(
    service: Service, request: Request, key: bytes, *, recursive: bool
) -> Response | None:
    """Returns the error that a v2 GET of the same keys would get, or None if it is allowed."""
    if not service.v2_api.authorizer.is_required:
        return None
    authorize = partial(service.v2_api.authorizer.authorize, b"GET", key, recursive=recursive)
    try:
        client = await await_callback(
            lambda callback: authorize(credentials=request.credentials, on_decision=callback)
        )
    except StoreError as error:
        return service.v2_api.error_response(error)
    return service.v2_api.unauthorized() if client is None else None


async def _check_v3_read(
    service: Service, request: Request, query: HistoryQuery
) -> Response | None:
    """Runs a counting v3 Range of the same keys. Returns its error, or None if it succeeds."""
    route = service.routes.find(b"POST", _RANGE_PATH)
    if route is None:
        return not_found()
    range_end = key_range(query)[1] if query.below else b""
    options = {"count_only": True, "serializable": service.replica.is_standby}
    # v3 has no empty key, so the range of all keys starts at a zero byte.
    first = b"\0" if query.below and not query.key else query.key
    body = msgspec.json.encode({"key": first, "range_end": range_end, **options})
    range_request = msgspec.structs.replace(request, path=_RANGE_PATH, body=body)
    # The route's guard would reject a certificate that names a user.
    response = await route.handler(service, range_request)
    return None if response.status == 200 else response
