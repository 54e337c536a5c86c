"""What a server refuses over the v3 API, in the words of each gateway that etcd has had."""

from __future__ import annotations

from typing import cast

import pytest

from vard_http.backup.copy_v3 import V3Server
from vard_http.client.model import Response
from vard_http.client.requests import Call
from vard_http.client.v3 import Client
from vard_http.client.v3.messages import Refused, V3Missing

WELCOME = Response(200, {}, b'{"header":{"revision":"1"}}')


class Answering:
    """A client that has these answers."""

    endpoints = ("http://etcd",)

    def __init__(self, *answers: Response) -> None:
        self._answers = list(answers)

    def call(self, call: Call[Response]) -> Response:
        return call.read(self._answers.pop(0))


@pytest.mark.parametrize(
    ("status", "body"),
    [
        pytest.param(400, b'{"error":"x is there","message":"x is there","code":9}', id="3.4"),
        pytest.param(400, b'{"code":9, "message":"x is there", "details":[]}', id="3.6"),
        pytest.param(404, b'{"code":5, "message":"x is there", "details":[]}', id="not found"),
    ],
)
def test_a_refusal_has_text_and_code(status: int, body: bytes) -> None:
    side = V3Server(cast("Client", Answering(WELCOME, Response(status, {}, body))))
    with pytest.raises(Refused, match="http://etcd: x is there") as caught:
        side.rpc("lease/grant", ID=7)
    assert caught.value.code in (5, 9)


def test_a_server_without_the_api_is_told_apart() -> None:
    with pytest.raises(V3Missing):
        V3Server(cast("Client", Answering(Response(404, {}, b"404 page not found\n"))))
