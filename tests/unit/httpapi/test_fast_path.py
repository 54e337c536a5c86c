"""What is asked often is answered as by way of the application."""

from __future__ import annotations

from tests.harness.wire import request_bytes
from tests.unit.httpapi.support import Client, client_handler, make_service, running_replica
from vard_http.v2.api.request import Request, Response
from vard_http.v2.api.service import Service


async def _tell(_: Service, request: Request) -> Response:
    """All that a handler is given."""
    told = (
        request.method, request.path.rpartition(b"/")[2], request.query,
        sorted(request.headers.items()), request.body, request.peer_names, request.address,
    )  # fmt: skip
    return Response(200, ((b"Content-Type", b"text/plain"),), repr(told).encode())


async def test_a_handler_is_asked_the_same_by_both_ways() -> None:
    async with running_replica() as node:
        service = make_service(node)
        service.mount(b"/often", _tell, direct=True)
        service.mount(b"/seldom", _tell)
        async with client_handler(service) as site:
            client = Client(site)
            headers = {"X-A": "ü", "Authorization": "Basic x"}
            for method, body in (("POST", b"\xff{}"), ("GET", b""), ("DELETE", b"x")):
                for path in ("often", "seldom"):
                    client.send(request_bytes(method, f"/{path}/a%20b?c=%FF&d", headers, body))
                often, seldom = await client.responses(method, method)
                assert (often.status, often.body) == (200, seldom.body)
                assert b"a b" in often.body
