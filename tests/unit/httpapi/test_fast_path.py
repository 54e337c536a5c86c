"""Tests that calling a handler directly is equivalent to calling it through aiohttp."""

from __future__ import annotations

from tests.harness.wire import request_bytes
from tests.unit.httpapi.support import Client, client_handler, make_service, running_replica
from vard_http.v2.api.request import Request, Response
from vard_http.v2.api.service import Service


async def _describe_request(_: Service, request: Request) -> Response:
    """Responds with everything that the handler was given."""
    fields = (
        request.method, request.path.rpartition(b"/")[2], request.query,
        sorted(request.headers.items()), request.body, request.peer_names, request.address,
    )  # fmt: skip
    return Response(200, ((b"Content-Type", b"text/plain"),), repr(fields).encode())


async def test_a_direct_handler_gets_the_same_request_as_through_aiohttp() -> None:
    async with running_replica() as replica:
        service = make_service(replica)
        service.mount(b"/direct", _describe_request, direct=True)
        service.mount(b"/indirect", _describe_request)
        async with client_handler(service) as handler:
            client = Client(handler)
            headers = {"X-A": "ü", "Authorization": "Basic x"}
            for method, body in (("POST", b"\xff{}"), ("GET", b""), ("DELETE", b"x")):
                for path in ("direct", "indirect"):
                    client.send(request_bytes(method, f"/{path}/a%20b?c=%FF&d", headers, body))
                direct, indirect = await client.responses(method, method)
                assert (direct.status, direct.body) == (200, indirect.body)
                assert b"a b" in direct.body
