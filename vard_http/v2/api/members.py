"""/v2/members and /v2/machines (contract 13)."""

import re
from collections.abc import Mapping
from typing import Final

import orjson
import structlog

from vard_http.config.identity import format_id
from vard_http.config.urls import parse_urls
from vard_http.gocompat.gojson import read_peer_urls
from vard_http.replica import MemberConflict, MemberRemoved, MembershipError, MemberUnknown
from vard_http.statemachine import Member
from vard_http.v2.api.admin_access import require_administrator
from vard_http.v2.api.request import (
    CONTENT_JSON,
    TEXT,
    Request,
    Response,
    message_response,
    plain_error,
)
from vard_http.v2.api.service import Service

PREFIX: Final = b"/v2/members"

_HEX = re.compile(rb"[0-9a-fA-F]+")

log = structlog.get_logger("membership")


async def members(service: Service, request: Request) -> Response:
    """/v2/members and all below it."""
    below = request.path.removeprefix(PREFIX).removeprefix(b"/")
    if request.method == b"GET":
        answer = _get(service, below)
    elif refused := await require_administrator(service, request):
        return refused
    elif request.method == b"POST":
        answer = await _change_membership(service, request, 0)
    elif not below:
        answer = plain_error(405, b"Method Not Allowed")
    elif not _HEX.fullmatch(below) or len(below.lstrip(b"0")) > 16:
        answer = message_response(404, b"No such member: " + below)
    else:
        answer = await _change_membership(service, request, int(below, 16))
    return Response(answer.status, (*answer.pairs, service.cluster_id), answer.body)


async def _change_membership(service: Service, request: Request, member: int) -> Response:
    """Add a member, or update or remove `member` (contract 13.2 to 13.4)."""
    method, backend = request.method, service.backend
    if method != b"DELETE":
        kind, semicolon, _ = request.headers.get(b"content-type", b"").partition(b";")
        kind = kind.lower().strip() if semicolon else kind
        if kind != b"application/json":
            return message_response(415, b"Bad Content-Type %b, accept application/json" % kind)
        try:
            peer_urls = parse_urls(read_peer_urls(request.body))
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
        log.warning("a change of members failed", method=method.decode(), error=str(error))
        return message_response(500, "Internal Server Error")
    return Response(204, ())


def _get(service: Service, below: bytes) -> Response:
    known = service.backend.cluster.members
    if not below:
        return _json_response(
            200, {"members": [_member_to_json(member) for member in known.values()]}
        )
    if below != b"leader":
        return message_response(404, "Not found")
    leader = known.get(service.backend.leader)
    if leader is None:
        return message_response(503, "During election")
    return _json_response(200, _member_to_json(leader))


def _member_to_json(member: Member) -> dict[str, object]:
    return {
        "id": format_id(member.id),
        "name": member.name,
        "peerURLs": member.peer_urls,
        "clientURLs": member.client_urls,
    }


def _json_response(status: int, value: Mapping[str, object]) -> Response:
    body = orjson.dumps(value) + b"\n"
    for character in b"<>&":
        body = body.replace(b"%c" % character, b"\\u%04x" % character)
    return Response(status, (CONTENT_JSON,), body)


async def machines(service: Service, _: Request) -> Response:
    """GET /v2/machines: all client URLs."""
    urls = sorted(u for m in service.backend.cluster.members.values() for u in m.client_urls)
    return Response(200, (), ", ".join(urls).encode(), sniffed_type=TEXT)
