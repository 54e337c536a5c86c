"""Sends the same generated requests to each way of serving the API, and compares the responses.

Where the application has a recording middleware, its record must be what the client sent and got.
"""

import asyncio
import contextlib
import itertools
import re
from typing import NamedTuple

import pytest
from aiohttp import web

from tests.harness.clients.http1 import ResponseParser
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.waiting import until
from tests.unit._api.http.serving import AIOHTTP, APP, BUILTIN, EXTENDED, serving

pytestmark = pytest.mark.ci

SITE = "http://a.example:80"
METHODS = ("PUT", "GET", "HEAD", "POST", "OPTIONS", "PATCH", "DELETE")
TARGETS = (
    *("/v2/keys/a", "/v2/keys/b?ttl=x", "/v2/keys/dir/c%20d", "/v2/keys/a%2Fb", "/v2%2Fkeys/e"),
    *("/v2/keys/a?quorum=true", "/v2/keys/dir?recursive=true", "/v2/keys/past?prevValue=no"),
    *("/v2/keys/past?wait=true&waitIndex=1", "/v2/keys/past?wait=true&waitIndex=1&stream=true"),
    *("/v2/keys//a?x=1", "/v2/keys/%zz", "/v2/auth/enable/x", "/v2/auth/roles/none"),
    *("/v3/kv/range", "/v3/none", "/v3", "/version", "/health", "/ui/none", "/", "/none"),
)
VARIANTS = (
    ({}, None),
    ({"Content-Type": FORM, "X-Twice": "1", "x-twice": "2"}, b"value=blue"),
    ({"Content-Type": FORM, "Origin": SITE}, b"value=" + b"v" * 3000),
    ({"Content-Type": "application/json", "Connection": "close"}, b'{"key":"YQ=="}'),
    ({"Content-Type": FORM, "Origin": "http://other.example"}, b"value=red"),
    ({"Host": "unknown.example"}, None),
)
LARGE = ({"Content-Type": FORM}, b"value=" + b"v" * 300_000)


class Case(NamedTuple):
    method: str
    target: str
    headers: dict
    body: bytes | None
    version: bytes = b"HTTP/1.1"

    def to_bytes(self):
        sent = request_bytes(self.method, self.target, self.headers, self.body)
        return sent.replace(b"HTTP/1.1", self.version, 1)


CASES = [
    Case("PUT", "/v2/keys/past?value=1", {}, None),
    *(
        Case(method, target, *variant)
        for target, variant, method in itertools.product(TARGETS, VARIANTS, METHODS)
    ),
    *(Case("GET", target, {}, None, b"HTTP/1.0") for target in TARGETS),
    *(Case("PUT", target, *LARGE) for target in ("/v2/keys/large/a", "/v2/members")),
    *(
        Case(method, target, {}, None)
        for target in ("/v2/keys/large/a", "/v2/keys/large")
        for method in ("GET", "HEAD")
    ),
]

_VARYING = re.compile(rb'(?:Date|X-Etcd-Cluster-Id|X-Raft-Index): [^\r]*|(?<=_id":")\d+')
_OF_THE_SERVER = {"date", "server", "connection", "content-length", "transfer-encoding"}


async def exchange(api, case):
    """Returns the response to `case`, and the bytes of it that any member would send."""
    reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
    parser = ResponseParser(case.method)
    received = b""
    with contextlib.closing(writer):
        writer.write(case.to_bytes())
        while not parser.finished and (data := await reader.read(1 << 20)):
            received += data
            parser.feed(data)
        parser.feed_eof()
    if case.target.startswith("/v3/kv"):  # The IDs in its header differ in length.
        received = re.sub(rb"Content-Length: \d+", b"", received)
    return parser.response(), _VARYING.sub(b"", received)


def meaning_of(response):
    """Returns what is left of a response without its framing."""
    ignored = _OF_THE_SERVER | {"x-etcd-cluster-id", "x-raft-index"}
    headers = sorted(pair for pair in response.head.headers if pair[0].lower() not in ignored)
    return response.status, response.head.reason, headers, _VARYING.sub(b"", response.body)


def recorder(records):
    @web.middleware
    async def record(request, handler):
        line = f"{request.method} {request.raw_path} HTTP/1.{request.version.minor}\r\n".encode()
        fields = b"".join(b"%b: %b\r\n" % field for field in request.raw_headers)
        sent = line + fields + b"\r\n" + await request.read()
        response = await handler(request)
        body = response.body if isinstance(response, web.Response) else None
        records.append((sent, response.status, list(response.headers.items()), body))
        return response

    return lambda app: app.middlewares.append(record)


def assert_is_true(record, case, response):
    sent, status, headers, body = record
    assert (sent, status) == (case.to_bytes(), response.status)
    recorded, got = (
        sorted(pair for pair in pairs if pair[0].lower() not in _OF_THE_SERVER)
        for pairs in (headers, response.head.headers)
    )
    assert recorded == got, case[:3]
    if body is not None and case.method != "HEAD":
        assert body == response.body


async def run_cases(kind, aiohttp_client):
    records = []
    results = []
    async with serving(kind, aiohttp_client, recorder(records), cors=SITE) as api:
        for case in CASES:
            response, received = await exchange(api, case)
            results.append((response, received))
            # A request that cannot be parsed does not reach the application on any server.
            if kind in (EXTENDED, APP) and "%zz" not in case.target:
                await until(lambda: records)
                assert_is_true(records[0], case, response)
                assert len(records) == 1
            records.clear()
        await until(lambda: api.member.memory.used_bytes == 0)
    return results


async def test_all_servers_respond_alike_and_a_middleware_sees_it(aiohttp_client):
    kinds = (BUILTIN, AIOHTTP, EXTENDED, APP)
    results = await asyncio.gather(*(run_cases(kind, aiohttp_client) for kind in kinds))
    for case, builtin, default, extended, theirs in zip(CASES, *results, strict=True):
        assert default[1] == builtin[1], case[:3]
        assert extended[1] == builtin[1], case[:3]
        assert meaning_of(theirs[0]) == meaning_of(builtin[0]), case[:3]
    statuses = {response.status for response, _ in results[0]}
    assert statuses >= {200, 201, 301, 400, 403, 404, 405, 412, 413, 421}
