"""Tests that the JSON fast path for Put and Range responds like the general path.

A Grpc-Timeout header forces a request onto the general path.
"""

import re
from collections.abc import Iterator

import pytest

from tests.harness.processes import Server

BODIES = {
    "a key with a lease": b'{"key":"bA=="}',
    "a key without a value": b'{"key":"ZQ=="}',
    "a long response": b'{"key":"Yg==","serializable":true}',
    "a missing key": b' { "key" : "bm8=" , "value" : "dg==" } ',
    "a key twice": b'{"key":"bm8=","key":"bA==","value":"dg=="}',
    "an escape": b'{"k\\u0065y":"b\\u0041==","value":"dg=="}',
    "an empty key": b'{"key":"","value":"dg=="}',
    "an empty key, serializable": b'{"key":"","serializable":true}',
    "no padding": b'{"key":"bA","value":"dg=="}',
    "too much padding": b'{"key":"b===","value":"dg=="}',
    "padding within": b'{"key":"bA==bA==","value":"dg=="}',
    "the URL-safe alphabet": b'{"key":"-_-_","value":"dg=="}',
    "invalid UTF-8": b'{"\xff":1,"key":"bA=="}',
    "trailing data": b'{"key":"bA=="}x',
}
"""In base64, "bA==" is the key l, "ZQ==" e, "Yg==" b and "bm8=" no; "dg==" is the value v."""


def post(server: Server, path: str, body: bytes, *headers: tuple[str, str]) -> object:
    """Returns the status, the header names and the body without its revision."""
    with server.connect() as connection:
        response = connection.request("POST", f"/v3/{path}", headers=dict(headers), body=body)
    names = [name for name, _ in response.head.headers]
    return response.status, names, re.sub(rb'"revision":"\d+"', b"", response.body)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server("vard") as server:
        server.start()
        post(server, "lease/grant", b'{"ID":-7,"TTL":6000}')
        post(server, "kv/put", b'{"key":"bA==","value":"dg==","lease":-7}')
        post(server, "kv/put", b'{"key":"ZQ=="}')
        post(server, "kv/put", b'{"key":"Yg==","value":"%b"}' % (b"dnZ2" * 1000))
        yield server


@pytest.mark.parametrize("body", BODIES.values(), ids=list(BODIES))
@pytest.mark.parametrize("path", ["kv/range", "kv/put"])
def test_the_fast_path_responds_like_the_general_path(
    server: Server, path: str, body: bytes
) -> None:
    assert post(server, path, body) == post(server, path, body, ("Grpc-Timeout", "1M"))
