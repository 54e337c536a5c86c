"""The short way of a Put or Range as JSON answers as the long one, which a deadline takes."""

import re
from collections.abc import Iterator

import pytest

from tests.harness.processes import Server

BODIES = {
    "a key with a lease": b'{"key":"bA=="}',
    "a key without a value": b'{"key":"ZQ=="}',
    "a long answer": b'{"key":"Yg==","serializable":true}',
    "a missing key": b' { "key" : "bm8=" , "value" : "dg==" } ',
    "a key twice": b'{"key":"bm8=","key":"bA==","value":"dg=="}',
    "an escape": b'{"k\\u0065y":"b\\u0041==","value":"dg=="}',
    "an empty key": b'{"key":"","value":"dg=="}',
    "an empty key, serializable": b'{"key":"","serializable":true}',
    "no padding": b'{"key":"bA","value":"dg=="}',
    "too much padding": b'{"key":"b===","value":"dg=="}',
    "padding within": b'{"key":"bA==bA==","value":"dg=="}',
    "the alphabet of URLs": b'{"key":"-_-_","value":"dg=="}',
    "no UTF-8": b'{"\xff":1,"key":"bA=="}',
    "more behind it": b'{"key":"bA=="}x',
}


def asked(server: Server, path: str, body: bytes, *more: tuple[str, str]) -> object:
    with server.connect() as connection:
        answer = connection.request("POST", f"/v3/{path}", headers=dict(more), body=body)
    names = [name for name, _ in answer.head.headers]
    return answer.status, names, re.sub(rb'"revision":"\d+"', b"", answer.body)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server("vard") as server:
        server.start()
        asked(server, "lease/grant", b'{"ID":-7,"TTL":6000}')
        asked(server, "kv/put", b'{"key":"bA==","value":"dg==","lease":-7}')
        asked(server, "kv/put", b'{"key":"ZQ=="}')
        asked(server, "kv/put", b'{"key":"Yg==","value":"%b"}' % (b"dnZ2" * 1000))
        yield server


@pytest.mark.parametrize("body", BODIES.values(), ids=list(BODIES))
@pytest.mark.parametrize("path", ["kv/range", "kv/put"])
def test_both_ways_answer_the_same(server: Server, path: str, body: bytes) -> None:
    assert asked(server, path, body) == asked(server, path, body, ("Grpc-Timeout", "1M"))
