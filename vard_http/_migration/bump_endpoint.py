"""Serves POST /vard/bump, by which an import raises the counters of its target."""

from functools import partial
from typing import Final

import msgspec

from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._replica import ReplicaError, await_callback
from vard_http._statemachine import ApplierCommand, bump
from vard_http._statemachine.mvcc.log.apply import KIND_BUMP

PATH: Final = "/vard/bump"


async def raise_counters(service: Service, request: Request) -> Response:
    replica = service.replica
    # A browser sends this type to another site only after a CORS preflight.
    if not request.headers.get(b"content-type", b"").startswith(b"application/json"):
        return message_response(415, "The Content-Type must be application/json")
    try:
        wanted = msgspec.json.decode(request.body, type=bump.Bump)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        return message_response(400, f"Invalid request: {error}")
    if replica.is_standby:
        return message_response(409, "a standby has the revisions of its source")
    if not replica.supports(KIND_BUMP):
        return message_response(409, "not all members run 0.14 or later")
    command = ApplierCommand(KIND_BUMP, bump.encode(wanted))
    try:
        await await_callback(partial(replica.proposals.propose, command))
    except ReplicaError as error:
        return message_response(503, error.cause)
    return Response(204, (), cors=False)
