"""These tests check that errors are parsed from the JSON gateway of each etcd version."""

from __future__ import annotations

from typing import cast

import pytest

from vard_http.backup.v3_server import V3Server
from vard_http.client.model import Response
from vard_http.client.requests import Call
from vard_http.client.v3 import Client
from vard_http.client.v3.messages import Refused, V3Missing

PROBE_RESPONSE = Response(200, {}, b'{"header":{"revision":"1"}}')


class FakeClient:
    """A FakeClient returns the given responses in order."""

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
