"""Checks that errors are parsed from the JSON gateway of each etcd version."""

import io
from typing import cast

import pytest

from vard_http._migration.v3_server import V3Server
from vard_http.client.model import Response
from vard_http.client.requests import Call
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.v3 import Client
from vard_http.client.v3.messages import Api, Refused, V3Missing

PROBE_RESPONSE = Response(200, {}, b'{"header":{"revision":"1"}}')


class FakeClient:
    """Returns the given responses in order."""

    endpoints = ("http://etcd",)

    def __init__(self, *responses: Response) -> None:
        self._responses = list(responses)

    def call(self, call: Call[Response]) -> Response:
        return call.read(self._responses.pop(0))


@pytest.mark.parametrize(
    ("status", "body"),
    [
        pytest.param(400, b'{"error":"x is there","message":"x is there","code":9}', id="3.4"),
        pytest.param(400, b'{"code":9, "message":"x is there", "details":[]}', id="3.6"),
        pytest.param(404, b'{"code":5, "message":"x is there", "details":[]}', id="not found"),
    ],
)
def test_an_error_has_its_message_and_code(status: int, body: bytes) -> None:
    server = V3Server(cast("Client", FakeClient(PROBE_RESPONSE, Response(status, {}, body))))
    with pytest.raises(Refused, match="http://etcd: x is there") as caught:
        server.rpc("lease/grant", ID=7)
    assert caught.value.code in (5, 9)


def test_a_server_without_the_v3_api_raises_v3_missing() -> None:
    with pytest.raises(V3Missing):
        V3Server(cast("Client", FakeClient(Response(404, {}, b"404 page not found\n"))))


@pytest.mark.parametrize(
    "overloaded",
    [b'{"code":8,"message":"etcdserver: too many requests"}', b"<html>from a proxy</html>"],
)
def test_a_call_is_repeated_while_the_server_is_overloaded(overloaded: bytes) -> None:
    client = FakeClient(Response(429, {}, overloaded), PROBE_RESPONSE, PROBE_RESPONSE)
    assert V3Server(cast("Client", client)).revision() == 1


def test_a_scan_continues_after_a_page_that_is_too_large_and_after_a_compaction() -> None:
    def page(key: bytes, more: bytes) -> Response:
        body = b'{"header":{"revision":"9"},"kvs":[{"key":"%b","mod_revision":"2"}],"more":%b}'
        return Response(200, {}, body % (key, more))

    too_large = Response(429, {}, b'{"code":8,"message":"grpc: received message larger than max"}')
    compacted = Response(400, {}, b'{"code":11,"message":"required revision has been compacted"}')
    pages = (too_large, page(b"YQ==", b"true"), compacted, page(b"Yg==", b"false"))
    server = V3Server(cast("Client", FakeClient(PROBE_RESPONSE, *pages)))
    assert [kv.key for kv in server.all_keys()] == [b"a", b"b"]


@pytest.mark.parametrize(
    "error",
    [
        b'{"error":{"grpc_code":2,"http_code":500,"message":"auth: invalid auth token"}}',
        b'{"error":{"code":16,"message":"etcdserver: invalid auth token"}}\n',
    ],
)
def test_a_download_starts_again_if_the_token_has_ended(error: bytes) -> None:
    blob = b'{"result":{"blob":"YQ=="}}\n'
    streams = [[blob, error], [blob]]
    client = FakeClient(PROBE_RESPONSE, PROBE_RESPONSE)
    client.api = Api(Endpoints(client.endpoints), ("root", "password"))
    client.stream = lambda *_: streams.pop(0)
    file = io.BytesIO()
    V3Server(cast("Client", client)).download(file)
    assert file.getvalue() == b"a"
