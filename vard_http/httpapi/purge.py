"""/vard/history/purge: remove the history of keys from all members (docs/security.md)."""

from functools import partial
from typing import Final

import msgspec

from vard_http.replica import ReplicaError, outcome_of
from vard_http.replica.history_erasure import Erasure
from vard_http.statemachine import NotYetKnown, PartCommand, purges
from vard_http.v2.api.admin_access import require_administrator
from vard_http.v2.api.request import (
    CONTENT_JSON,
    Answer,
    Request,
    bare,
    message,
    method_not_allowed,
    not_found,
)
from vard_http.v2.api.service import Service
from vard_http.v3.mvcc.key_history import Purge

PATH: Final = b"/vard/history/purge"

MAX_BODY_BYTES: Final = 64 << 10


class _Asked(msgspec.Struct, forbid_unknown_fields=True):
    """The prefix is required, so that a misspelt request does not purge everything."""

    prefix: bytes


async def purge(erasure: Erasure, service: Service, request: Request) -> Answer:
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
        return bare(method_not_allowed(b"GET,POST"))
    try:
        return bare(await _respond(erasure, service, request))
    except ReplicaError as error:
        return bare(message(503, error.cause))
    except NotYetKnown as error:
        return bare(message(409, f"Upgrade all members first: {error}"))


async def _respond(erasure: Erasure, service: Service, request: Request) -> Answer:
    if request.method == b"POST":
        # The purge covers all that was acknowledged, and the caller is checked against that state.
        await service.replica.caught_up()
    if refused := await require_administrator(service, request):
        return refused
    if request.method == b"GET":
        return _json({"erased": erasure.erased, "error": erasure.error})
    # A browser sends this type to another origin only if that origin allows it.
    if not request.headers.get(b"content-type", b"").startswith(b"application/json"):
        return message(415, "The Content-Type must be application/json")
    try:
        prefix = msgspec.json.decode(request.body, type=_Asked).prefix
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return message(400, 'The body must be JSON: {"prefix": "IN BASE64, or empty for all"}')
    if len(prefix) > purges.MAX_PREFIX_BYTES:
        return message(400, f"The prefix is longer than {purges.MAX_PREFIX_BYTES} bytes")
    return await _propose(service, prefix)


async def _propose(service: Service, prefix: bytes) -> Answer:
    node = service.replica
    revisions = node.v3.store.revisions
    revision, compacted = revisions.revision, max(0, revisions.compacted)
    body = purges.encode(Purge(prefix, node.store.index, revision, node.clock.time_ns()))
    index = await outcome_of(partial(node.propose, PartCommand(purges.KIND, body)))
    started = (one for one in node.cluster.members.values() if one.name)
    members = [{"name": one.name, "clientURLs": one.client_urls} for one in started]
    return _json({"index": index, "revision": revision, "compacted": compacted, "members": members})


def _json(body: object) -> Answer:
    return Answer(200, ((b"Cache-Control", b"no-store"), CONTENT_JSON), msgspec.json.encode(body))
