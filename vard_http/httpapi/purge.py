"""/vard/history/purge: remove the history of keys from all members (docs/security.md)."""

from functools import partial
from typing import Final

import msgspec

from vard_http.replica import ReplicaError, await_callback
from vard_http.replica.history_erasure import HistoryEraser
from vard_http.statemachine import ApplierCommand, UnsupportedByCluster, purges
from vard_http.v2.api.admin_access import require_administrator
from vard_http.v2.api.request import (
    CONTENT_JSON,
    Request,
    Response,
    message_response,
    method_not_allowed,
    not_found,
    without_cors,
)
from vard_http.v2.api.service import Service
from vard_http.v3.mvcc.key_history import Purge

PATH: Final = b"/vard/history/purge"

MAX_BODY_BYTES: Final = 64 << 10


class _PurgeRequest(msgspec.Struct, forbid_unknown_fields=True):
    """The prefix is required, so that a misspelt request does not purge everything."""

    prefix: bytes


async def purge(erasure: HistoryEraser, service: Service, request: Request) -> Response:
    """For administrators only. No web page may use it, whatever --cors says.

    POST {"prefix": BASE64} purges the history of the keys of both APIs that begin with the prefix,
    up to now. The response is {"index": LOG INDEX OF THE PURGE, "revision": V3'S, "compacted":
    V3'S, "members": [{"name": NAME, "clientURLs": [URL, …]}, …]}.

    GET returns {"erased": INDEX, "error": TEXT}: the last purge whose bytes are gone from this
    member's disk, and what keeps it from erasing a later one.
    """
    if request.path != PATH:
        return not_found()
    if request.method not in (b"GET", b"POST"):
        return without_cors(method_not_allowed(b"GET,POST"))
    try:
        return without_cors(await _respond(erasure, service, request))
    except ReplicaError as error:
        return without_cors(message_response(503, error.cause))
    except UnsupportedByCluster as error:
        return without_cors(message_response(409, f"Upgrade all members first: {error}"))


async def _respond(erasure: HistoryEraser, service: Service, request: Request) -> Response:
    if request.method == b"POST":
        # The purge covers all that was acknowledged, and the caller is checked against that state.
        await service.replica.read_barrier()
    if refused := await require_administrator(service, request):
        return refused
    if request.method == b"GET":
        return _json({"erased": erasure.erased, "error": erasure.error})
    # A browser sends this type to another origin only if that origin allows it.
    if not request.headers.get(b"content-type", b"").startswith(b"application/json"):
        return message_response(415, "The Content-Type must be application/json")
    try:
        prefix = msgspec.json.decode(request.body, type=_PurgeRequest).prefix
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return message_response(
            400, 'The body must be JSON: {"prefix": "IN BASE64, or empty for all"}'
        )
    if len(prefix) > purges.MAX_PREFIX_BYTES:
        return message_response(400, f"The prefix is longer than {purges.MAX_PREFIX_BYTES} bytes")
    return await _propose(service, prefix)


async def _propose(service: Service, prefix: bytes) -> Response:
    node = service.replica
    revisions = node.v3.store.revisions
    revision, compacted = revisions.revision, max(0, revisions.compacted)
    body = purges.encode(Purge(prefix, node.store.index, revision, node.clock.time_ns()))
    index = await await_callback(partial(node.propose, ApplierCommand(purges.KIND, body)))
    started = (one for one in node.cluster.members.values() if one.name)
    members = [{"name": one.name, "clientURLs": one.client_urls} for one in started]
    return _json({"index": index, "revision": revision, "compacted": compacted, "members": members})


def _json(body: object) -> Response:
    return Response(200, ((b"Cache-Control", b"no-store"), CONTENT_JSON), msgspec.json.encode(body))
