"""Serves /v2/members and /v2/machines, for v2's membership API (v2 contract 13)."""

import re
from collections.abc import Mapping
from typing import Final

import msgspec
import orjson

from vard_http._api.common.request import (
    CONTENT_JSON,
    TEXT,
    Request,
    Response,
    message_response,
    plain_error,
)
from vard_http._api.v2.admin_access import require_administrator
from vard_http._api.v2.service import V2Service
from vard_http._config.identity import format_id
from vard_http._config.urls import parse_peer_urls
from vard_http._gocompat.gojson import read_peer_urls
from vard_http._replica import (
    ChangeRefused,
    MemberConflict,
    MemberRemoved,
    MembershipError,
    MemberUnknown,
    QuorumAtRisk,
)
from vard_http._statemachine import MemberRecord
from vard_http._util.logger import Logger

PREFIX: Final = b"/v2/members"

_MAX_ID_DIGITS: Final = 16  # A member id has 64 bits.
_HEX = re.compile(rb"[0-9a-fA-F]+")

log = Logger("membership")


async def authorize(service: V2Service, request: Request) -> Response | None:
    """Guards /v2/members. Anybody may read, but changes require an administrator."""
    return None if request.method == b"GET" else await require_administrator(service, request)


async def members(
    service: V2Service, request: Request, *, refusal_status: int | None = None
) -> Response:
    """Serves /v2/members and the paths below it.

    With `refusal_status`, a refused change gets that status and its reason in place of etcd's 500.
    """
    subpath = request.path.removeprefix(PREFIX).removeprefix(b"/")
    if request.method == b"GET":
        response = _get(service, subpath)
    elif request.method == b"POST":
        response = await _change_membership(service, request, 0, refusal_status)
    elif not subpath:
        response = plain_error(405, b"Method Not Allowed")
    elif not _HEX.fullmatch(subpath) or len(subpath.lstrip(b"0")) > _MAX_ID_DIGITS:
        response = message_response(404, b"No such member: " + subpath)
    else:
        response = await _change_membership(service, request, int(subpath, 16), refusal_status)
    return Response(response.status, (*response.pairs, service.cluster_id), response.body)


async def member_list(service: V2Service, request: Request) -> Response:
    """Serves /vard/members, which is GET /v2/members for monitoring while v2 is disabled."""
    return await members(service, msgspec.structs.replace(request, path=PREFIX))


async def _change_membership(
    service: V2Service, request: Request, member: int, refusal_status: int | None
) -> Response:
    """Adds a member, or updates or removes `member` (v2 contract 13.2 to 13.4)."""
    method = request.method
    backend = service.backend
    if method != b"DELETE":
        media_type, semicolon, _ = request.headers.get(b"content-type", b"").partition(b";")
        # As in etcd, the type is normalized only if it has parameters.
        media_type = media_type.lower().strip() if semicolon else media_type
        if media_type != b"application/json":
            return message_response(
                415, b"Bad Content-Type %b, accept application/json" % media_type
            )
        try:
            peer_urls = parse_peer_urls(read_peer_urls(request.body))
        except ValueError as error:
            return message_response(400, str(error))
    try:
        if method == b"POST":
            return _json_response(201, _member_to_json(await backend.add_member(peer_urls)))
        if method == b"PUT":
            await backend.update_member(member, peer_urls)
        else:
            await backend.remove_member(member)
    except MemberConflict as conflict:
        return message_response(409, str(conflict))
    except MemberUnknown:
        return message_response(404, f"No such member: {format_id(member)}")
    except MembershipError as error:
        if isinstance(error, MemberRemoved) and method == b"DELETE":
            return message_response(410, f"Member permanently removed: {format_id(member)}")
        log.warning("membership change failed", method=method.decode(), error=str(error))
        if refusal_status and isinstance(error, ChangeRefused):
            return message_response(refusal_status, str(error).removeprefix("etcdserver: "))
        is_explained = isinstance(error, QuorumAtRisk)
        return message_response(500, str(error) if is_explained else "Internal Server Error")
    return Response(204, ())


def _get(service: V2Service, subpath: bytes) -> Response:
    by_id = service.backend.cluster.members
    if not subpath:
        return _json_response(
            200, {"members": [_member_to_json(member) for member in by_id.values()]}
        )
    if subpath != b"leader":
        return message_response(404, "Not found")
    leader = by_id.get(service.backend.leader)
    if leader is None:
        return message_response(503, "During election")
    return _json_response(200, _member_to_json(leader))


def _member_to_json(member: MemberRecord) -> dict[str, object]:
    return {
        "id": format_id(member.id),
        "name": member.name,
        "peerURLs": member.peer_urls,
        "clientURLs": member.client_urls,
    }


def _json_response(status: int, value: Mapping[str, object]) -> Response:
    body = orjson.dumps(value) + b"\n"
    # Go escapes these characters in JSON, and orjson does not.
    for character in b"<>&":
        body = body.replace(b"%c" % character, b"\\u%04x" % character)
    return Response(status, (CONTENT_JSON,), body)


async def machines(service: V2Service, _: Request) -> Response:
    """Serves GET /v2/machines, which lists the client URLs of all members."""
    by_id = service.backend.cluster.members
    urls = sorted(url for member in by_id.values() for url in member.client_urls)
    return Response(200, (), ", ".join(urls).encode(), sniffed_type=TEXT)
