"""What the JSON gateway takes for the requests of a stream; recorded from etcd 3.4.23."""

from __future__ import annotations

import asyncio

import pytest

from tests.unit.v3.support import FakeMember, methods_of
from vard_http.net.responses import Response
from vard_http.v3.rpc.calls import Streaming
from vard_http.v3.rpc.json_gateway import handle_request


async def _keep_alive(body: bytes) -> tuple[Response, int]:
    """The reply, and how many lines it has."""
    methods = methods_of(FakeMember())
    method = methods[b"/etcdserverpb.Lease/LeaseKeepAlive"]
    assert isinstance(method, Streaming)
    reply = await handle_request(method, {}, body, "")
    return reply, len([line async for line in reply.lines]) if reply.lines else 0


@pytest.mark.parametrize(
    ("body", "lines"),
    [
        (b'{"ID":"7"}', 1),
        (b'{"ID":"7"}{"ID":"8"}', 2),
        (b'{"ID":"7"} null ', 2),
        (b' {"ID":"7"} x {"ID":"8"}', 1),
    ],
)
def test_each_value_is_a_request_until_one_is_none(body: bytes, lines: int) -> None:
    reply, found = asyncio.run(_keep_alive(body))
    assert (reply.status, found) == (200, lines)


def test_a_stream_whose_first_request_is_none_is_refused() -> None:
    reply, _ = asyncio.run(_keep_alive(b' x{"ID":"7"}'))
    assert reply.status == 500
    assert b"invalid character 'x' looking for beginning of value" in reply.body
