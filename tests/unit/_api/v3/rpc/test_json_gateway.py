"""How the JSON gateway splits a body into the requests of a stream.

The expected results were recorded from etcd 3.4.23.
"""

import pytest

from tests.harness.in_process.v3_api import FakeMember, methods_of
from vard_http._api.v3.rpc.json_gateway import handle_request


async def post_keepalives(body):
    method = methods_of(FakeMember())[b"/etcdserverpb.Lease/LeaseKeepAlive"]
    return await handle_request(method, {}, body, "")


@pytest.mark.parametrize(
    ("body", "expected_lines"),
    [
        (b'{"ID":"7"}', 1),
        (b'{"ID":"7"}{"ID":"8"}', 2),
        (b'{"ID":"7"} null ', 2),
        (b' {"ID":"7"} x {"ID":"8"}', 1),
    ],
)
async def test_each_json_value_is_a_request_until_one_is_invalid(body, expected_lines):
    response = await post_keepalives(body)
    assert response.status == 200
    assert len([line async for line in response.lines]) == expected_lines


async def test_a_stream_whose_first_request_is_invalid_is_rejected():
    response = await post_keepalives(b' x{"ID":"7"}')
    assert response.status == 500
    assert b"invalid character 'x' looking for beginning of value" in response.body
