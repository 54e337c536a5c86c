"""Compares vard_http with etcd on odd requests to /v2/members (v2 contract 13.2 to 13.4)."""

from collections.abc import Iterator

import pytest

from tests.e2e.conformance.departures import CORS_AS_IN_ETCD
from tests.harness.servers.processes import Server, start_server

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

JSON = "application/json"

BODIES: tuple[bytes, ...] = (
    b"",
    b" ",
    b"x",
    b"'",
    b'"',
    b"\\",
    b"\x00",
    b"\x7f",
    b"\xe9",
    b"\xa0",
    b"\xad",
    b"\xff",
    b"\n\t\r {} ",
    b"{",
    b"{ ",
    b"{x",
    b'{"',
    b'{"a',
    b'{"a"',
    b'{"a" x',
    b'{"a":',
    b'{"a":}',
    b'{"a":1',
    b'{"a":1,',
    b'{"a":1,}',
    b'{"a":1,x}',
    b"{,}",
    b"{1:2}",
    b"[",
    b"[,",
    b"[1",
    b"[1,",
    b"[1,]",
    b"]",
    b"}",
    b"{}x",
    b"{} x",
    b"{}{}",
    b"null",
    b"nullx",
    b"true",
    b"false",
    b"-0",
    b"01",
    b"1.5",
    b"1e+5",
    b"1e999",
    b"+1",
    b".5",
    b"0x1",
    b'"a',
    b'"a\nb"',
    b'"\x01"',
    b'"\\ud800"',
    b'"text"',
    b"[]",
    b'{"peerURLs":1}',
    b'{"peerURLs":true}',
    b'{"peerURLs":{}}',
    b'{"peerURLs":"http://a:1"}',
    b'{"peerURLs":[1]}',
    b'{"peerURLs":[null]}',
    b'{"peerURLs":[true]}',
    b'{"peerURLs":[[]]}',
    b'{"peerURLs":[{}]}',
    b'{"peerURLs":["http://a:1",2]}',
    b'{"peerURLs":[2],"peerURLs":"x"}',
    b'{"peerURLs":["http://a:1"],"peerURLs":null}',
    b'{"peerURLs":["http://a:1"],"peerurls":[]}',
    b'{"PeErUrLs":["foo"]}',
    '{"peerURLſ":["foo"]}'.encode(),
    b'{"peerURLs ":["foo"]}',
    b'{"peerURLs":[""]}',
    b'{"peerURLs":[" "]}',
    b'{"peerURLs":["foo:1"]}',
    b'{"peerURLs":["http:"]}',
    b'{"peerURLs":["http://"]}',
    b'{"peerURLs":["http://a"]}',
    b'{"peerURLs":["http://a:1/"]}',
    b'{"peerURLs":["http://a:1?x"," http://b"]}',
    b'{"peerURLs":["http://a:x"]}',
    b'{"peerURLs":["http://[::1"]}',
    b'{"peerURLs":["http://<a>&:b"]}',
    b'{"peerURLs":["http://a\\u0000:1"]}',
    b'{"peerURLs":["http://\\ud800:x"]}',
    b'{"peerURLs":["\xff"]}',
    b'{"peerURLs":["unix://a:1/x"]}',
)

BODIES_WITH_OTHER_MESSAGES: tuple[bytes, ...] = (
    b'{"a":1 x',
    b"[1 2]",
    b"[1}",
    b"nul",
    b"nulx",
    b"t",
    b"trx",
    b"fals",
    b"falsy",
    b"-",
    b"-x",
    b"1.",
    b"1.x",
    b"1e",
    b"1ex",
    b"1e+",
    b"NaN",
    b"Infinity",
    b'"\\x"',
    b'"\\',
    b'"\\u',
    b'"\\u12',
    b'"\\u12g4"',
    b"[" * 10_001,
    b"[" * 10_000 + b"]" * 10_000,
)
"""These have a syntax error inside a value, for which our message is less detailed."""

CONTENT_TYPES = (
    "",
    "text/plain",
    "application/json",
    "application/json;",
    "application/json ; charset=utf-8",
    "APPLICATION/JSON",
    "Application/Json;x",
    " application/json ",
    "application/jsonx",
    "text/<b>;application/json",
    ";",
)

PATHS = (
    "",
    "/",
    "/x",
    "/1/",
    "/1/2",
    "/0",
    "/00000000000000000001",
    "/ffffffffffffffff",
    "/10000000000000000",
    "/FFFF",
    "/+1",
    "/-1",
    "/1_0",
    "/0x1",
    "/%20",
    "/%31",
    "/%ff%3c",
    "/leader",
    "/leader/",
    "/leader?x=y",
)


@pytest.fixture(scope="module")
def servers() -> Iterator[tuple[Server, Server]]:
    with start_server("vard", [CORS_AS_IN_ETCD]) as vard, start_server("etcd") as etcd:
        yield vard, etcd


def _assert_same_response(
    servers: tuple[Server, Server],
    method: str,
    path: str,
    content_type: str,
    body: bytes,
    *,
    compare_body: bool = True,
) -> None:
    """Asserts that the responses are equal or, without `compare_body`, that their statuses are."""
    responses = []
    for server in servers:
        headers = {"Content-Type": content_type} if content_type else {}
        with server.connect() as connection:
            response = connection.request(method, f"/v2/members{path}", headers, body)
        compared_headers = [
            response.head.get(name) for name in ("Content-Type", "Content-Length", "Allow")
        ]
        own = server.endpoint.member_id.encode()
        responses.append((response.status, compared_headers, response.body.replace(own, b"<id>")))
    ours, theirs = responses if compare_body else [response[:1] for response in responses]
    assert ours == theirs


@pytest.mark.parametrize("body", BODIES_WITH_OTHER_MESSAGES, ids=lambda body: repr(body[:40]))
def test_syntax_errors_inside_a_value_get_etcds_status(
    servers: tuple[Server, Server], body: bytes
) -> None:
    _assert_same_response(servers, "PUT", "/abc", JSON, body, compare_body=False)


@pytest.mark.parametrize("body", BODIES, ids=lambda body: repr(body[:40]))
def test_bodies_get_etcds_response(servers: tuple[Server, Server], body: bytes) -> None:
    _assert_same_response(servers, "PUT", "/abc", JSON, body)


@pytest.mark.parametrize("content_type", CONTENT_TYPES)
def test_content_types_get_etcds_response(
    servers: tuple[Server, Server], content_type: str
) -> None:
    _assert_same_response(servers, "POST", "", content_type, b"{}")


@pytest.mark.parametrize("method", ["PUT", "DELETE", "HEAD", "PATCH"])
@pytest.mark.parametrize("path", PATHS)
def test_paths_get_etcds_response(servers: tuple[Server, Server], method: str, path: str) -> None:
    _assert_same_response(servers, method, path, JSON, b'{"peerURLs":["http://a:1"]}')
