"""A body that cannot be read must not pass for an empty one, which many endpoints would execute."""

import orjson
import pytest

from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.in_process.http_api import Client
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.peers import PeerHandler
from vard_http._api.http.sites import Reach, SitePolicy
from vard_http._replica.peer_calls import CONFIRM_PATH
from vard_http.embed import Server

CHUNKED = {"Transfer-Encoding": "chunked"}

every_broken_body = pytest.mark.parametrize(
    ("framing", "body", "error"),
    [
        ({"Content-Length": "9"}, b"{}", "unexpected EOF"),
        (CHUNKED, b"2\r\n{}\r\n", "unexpected EOF"),
        (CHUNKED, b"2\r\n{}\r\n0\r\n\n", "chunked line ends with bare LF"),
        (CHUNKED, b"2\r\n{}\r\nzz\r\n", "invalid byte in chunk length"),
    ],
)


async def send(handler, method, path, framing, body, error):
    client = Client(handler)
    client.send(request_bytes(method, path, {"Content-Type": FORM, **framing}, body))
    if error == "unexpected EOF":
        client.connection.eof_received()
    (response,) = await client.responses(method)
    client.connection.connection_lost(None)
    return response


@every_broken_body
async def test_every_endpoint_that_reads_a_body_rejects_a_broken_one(framing, body, error):
    async with Server(shared_loop=True, enable_v2=True) as server:
        service = server.member.service
        requests = [
            (method, route.path.replace("*", "x"))
            for route in service.routes
            for method in ("PUT", "POST")
            if route.allows(method.encode())
            # A stream executes the requests that precede the fault: see test_duplex.py.
            and not (route.is_duplex and framing == CHUNKED)
        ]
        assert ("POST", "/v3/kv/txn") in requests
        for method, path in requests:
            response = await send(ClientHandler(service), method, path, framing, body, error)
            assert response.status == 400, (method, path)
            assert error in response.body.decode(), (method, path)


@every_broken_body
async def test_the_peer_port_rejects_a_broken_body(service, framing, body, error):
    handler = PeerHandler(service.replica, SitePolicy(), Reach.NETWORK)
    response = await send(handler, "POST", CONFIRM_PATH.decode(), framing, body, error)
    assert response.status == 400
    assert error in response.body.decode()


@every_broken_body
async def test_an_endpoint_that_ignores_the_body_still_responds(handler, framing, body, error):
    response = await send(handler, "GET", "/version", framing, body, error)
    assert "etcdserver" in orjson.loads(response.body)
