"""Serves /vard/history/purge, which erases the history of keys on all members.

docs/reference/security.md describes what a purge covers.
"""

from functools import partial

import msgspec
import orjson

from vard_http._api.common.request import (
    CONTENT_JSON,
    Request,
    Response,
    message_response,
    without_cors,
)
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._history.erasure import HistoryEraser
from vard_http._replica import ReplicaError, await_callback
from vard_http._statemachine import ApplierCommand, UnsupportedByCluster, purges
from vard_http._statemachine.key_history import Purge


class _PurgeRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Holds the body of a request for a purge.

    It requires `prefix`, so that a misspelled request does not purge everything.
    """

    prefix: bytes


async def authorize(service: Service, request: Request) -> Response | None:
    """Guards purges, which only administrators may start or follow."""
    if request.method == b"POST":
        # The purge must cover every acknowledged write, and the caller is checked against that
        # state.
        try:
            await service.replica.requests.read_barrier()
        except ReplicaError as error:
            return without_cors(message_response(503, error.cause))
    rejection = await require_administrator(service.v2_api, request)
    return None if rejection is None else without_cors(rejection)


async def purge(eraser: HistoryEraser, service: Service, request: Request) -> Response:
    """Starts a purge or reports its progress.

    POST {"prefix": BASE64} purges the history, up to now, of the v2 and v3 keys with that prefix.
    The response has the purge's log index, v3's current and compacted revision, and the members:

        {"index": N, "revision": N, "compacted": N,
         "members": [{"name": NAME, "clientURLs": [URL, ...]}, ...]}

    GET returns {"erased": INDEX, "error": TEXT}. That is the last purge whose data is gone from
    this member's disk, and the error that keeps the member from completing a later one.
    """
    try:
        return without_cors(await _respond(eraser, service, request))
    except ReplicaError as error:
        return without_cors(message_response(503, error.cause))
    except UnsupportedByCluster as error:
        return without_cors(message_response(409, f"Upgrade all members first: {error}"))


async def _respond(eraser: HistoryEraser, service: Service, request: Request) -> Response:
    if request.method == b"GET":
        return _json_response({"erased": eraser.erased, "error": eraser.error})
    # This prevents cross-site requests: a browser sends this type only after a CORS preflight.
    if not request.headers.get(b"content-type", b"").startswith(b"application/json"):
        return message_response(415, "The Content-Type must be application/json")
    try:
        prefix = msgspec.json.decode(request.body, type=_PurgeRequest).prefix
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return message_response(
            400, 'The body must be JSON: {"prefix": "IN BASE64, or empty for all"}'
        )
    if len(prefix) > purges.MAX_PREFIX_BYTES:
        return message_response(400, f"The prefix is longer than {purges.MAX_PREFIX_BYTES} bytes")
    return await _propose(service, prefix)


async def _propose(service: Service, prefix: bytes) -> Response:
    replica = service.replica
    revisions = replica.mvcc.revisions
    revision = revisions.revision
    compacted = max(0, revisions.compacted)
    body = purges.encode(Purge(prefix, replica.store.index, revision, replica.change_time_ns()))
    index = await await_callback(
        partial(replica.proposals.propose, ApplierCommand(purges.KIND, body))
    )
    # A member that was added but has never started has no name.
    started = (member for member in replica.cluster.members.values() if member.name)
    members = [{"name": member.name, "clientURLs": member.client_urls} for member in started]
    return _json_response(
        {"index": index, "revision": revision, "compacted": compacted, "members": members}
    )


def _json_response(body: object) -> Response:
    return Response(200, ((b"Cache-Control", b"no-store"), CONTENT_JSON), orjson.dumps(body))
