"""Tests that responses are serialized as Go serializes them (v2 contract 1.3, 1.5)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vard_http._api.common.request import TEXT, method_not_allowed, not_found
from vard_http._api.http.routing import redirect
from vard_http._listener.http1 import Fields, Head
from vard_http._listener.render import (
    Cors,
    DateClock,
    chunk,
    render,
    render_stream,
    render_success,
)
from vard_http._listener.responses import (
    MAX_UNCHUNKED_BODY_BYTES,
    REASON_PHRASES,
    Response,
    SuccessResponse,
    header_block,
    header_pairs,
)
from vard_http._util import clocks

DATE = b"Mon, 23 Nov 2026 18:00:00 GMT"
CORS = b"Access-Control-Allow-Origin: *\r\n"
DATED = b"Date: " + DATE + b"\r\n"
LONG = b"x" * (MAX_UNCHUNKED_BODY_BYTES + 1)


def head(method: bytes = b"GET", minor: int = 1, *, keep_alive: bool = True) -> Head:
    return Head(method, b"/", minor, Fields({}, 0, keep_alive, b"", b"", b"", b""))


def rendered(
    response: Response, method: bytes = b"GET", minor: int = 1, *, keep_alive: bool = True
) -> tuple[bytes, bool]:
    parts, stays_open = render(response, head(method, minor), CORS, DATE, keep_alive=keep_alive)
    return b"".join(parts), stays_open


def test_a_typical_response() -> None:
    response = Response(201, ((b"Content-Type", TEXT),), b"body")
    assert rendered(response) == (
        b"HTTP/1.1 201 Created\r\nAccess-Control-Allow-Origin: *\r\n"
        b"Content-Type: text/plain; charset=utf-8\r\n"
        b"Date: Mon, 23 Nov 2026 18:00:00 GMT\r\nContent-Length: 4\r\n\r\nbody",
        True,
    )


@pytest.mark.parametrize("body", [b"", b"100%", LONG[1:], LONG], ids=len)
def test_render_success_agrees_with_render(body: bytes) -> None:
    response = SuccessResponse(201, b"X-Etcd-Index: 4\r\n", body)
    assert (render_success(response, CORS, DATE), True) == rendered(response)


FRAMINGS = [
    (b"GET", 1, True, b"b", b"Content-Length: 1\r\n\r\nb", True),
    (b"GET", 1, False, b"b", b"Content-Length: 1\r\nConnection: close\r\n\r\nb", False),
    (b"GET", 0, True, b"b", b"Content-Length: 1\r\nConnection: keep-alive\r\n\r\nb", True),
    (b"GET", 0, False, b"b", b"Content-Length: 1\r\n\r\nb", False),
    (b"GET", 1, True, b"", b"Content-Length: 0\r\n\r\n", True),
    (b"HEAD", 1, True, b"b", b"Content-Length: 1\r\n\r\n", True),
    (b"HEAD", 1, True, b"", b"\r\n", True),
    (
        b"GET",
        1,
        True,
        LONG,
        b"Transfer-Encoding: chunked\r\n\r\n801\r\n%b\r\n0\r\n\r\n" % LONG,
        True,
    ),
    (
        b"GET",
        1,
        False,
        LONG,
        b"Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n801\r\n%b\r\n0\r\n\r\n" % LONG,
        False,
    ),
    (b"GET", 0, True, LONG, b"\r\n" + LONG, False),
    (b"HEAD", 1, True, LONG, b"\r\n", True),
    (b"HEAD", 0, True, LONG, b"\r\n", False),
]


@pytest.mark.parametrize(
    ("method", "minor", "keep_alive", "body", "expected", "stays_open"), FRAMINGS
)
def test_framing_depends_on_method_version_and_body_size(
    method: bytes, minor: int, keep_alive: bool, body: bytes, expected: bytes, stays_open: bool
) -> None:
    start = b"HTTP/1.%d 200 OK\r\n" % minor + CORS + DATED
    response = Response(200, (), body)
    assert rendered(response, method, minor, keep_alive=keep_alive) == (
        start + expected,
        stays_open,
    )


def test_no_content_has_no_length() -> None:
    assert b"Content-Length" not in rendered(Response(204, ()), b"DELETE", keep_alive=False)[0]


def test_a_content_length_in_the_headers_is_not_repeated() -> None:
    response = Response(200, ((b"Content-Length", b"0"),), cors=False)
    expected = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n" + DATED + b"\r\n"
    assert rendered(response) == (expected, True)


@pytest.mark.parametrize("keep_alive", [True, False])
def test_a_sniffed_content_type_follows_content_length(keep_alive: bool) -> None:
    response = Response(200, (), b"a, b", sniffed_type=TEXT)
    data, _ = rendered(response, keep_alive=keep_alive)
    rest = b"" if keep_alive else b"Connection: close\r\n"
    framing = b"Content-Length: 4\r\nContent-Type: text/plain; charset=utf-8\r\n" + rest
    assert data.partition(DATED)[2] == framing + b"\r\na, b"


def test_a_connection_close_in_the_headers_is_not_repeated() -> None:
    response = Response(417, ((b"Connection", b"close"),), cors=False, close=True)
    data, stays_open = rendered(response)
    assert data.count(b"Connection: close\r\n") == 1
    assert not stays_open


RESPONSES = st.builds(
    Response,
    st.sampled_from(
        sorted({status for status in REASON_PHRASES if status >= 200} - {204, 205, 304})
    ),
    st.lists(
        st.tuples(st.sampled_from([b"Allow", b"Content-Type", b"Location"]), st.just(b"x")),
        max_size=2,
    ).map(tuple),
    st.binary(min_size=1, max_size=20) | st.just(b"y" * MAX_UNCHUNKED_BODY_BYTES),
    cors=st.booleans(),
)


@given(RESPONSES)
def test_method_version_and_keep_alive_change_only_the_framing(response: Response) -> None:
    data, stays_open = rendered(response)
    assert stays_open
    assert data == rendered(response, b"HEAD")[0] + response.body
    closing, _ = rendered(response, keep_alive=False)
    assert data == closing.replace(b"Connection: close\r\n", b"", 1)
    old, _ = rendered(response, minor=0)
    assert data == old.replace(b"/1.0", b"/1.1", 1).replace(b"Connection: keep-alive\r\n", b"", 1)


@pytest.mark.parametrize(
    ("minor", "keep_alive", "framing"),
    [
        (1, True, b"Transfer-Encoding: chunked\r\n"),
        (1, False, b"Connection: close\r\nTransfer-Encoding: chunked\r\n"),
        (0, True, b""),
        (2, True, b"Transfer-Encoding: chunked\r\n"),
    ],
)
def test_the_head_of_a_streamed_response(minor: int, keep_alive: bool, framing: bytes) -> None:
    request_head = head(b"GET", minor, keep_alive=keep_alive)
    data = render_stream(
        Response(200, b"X: y\r\n"), request_head, CORS, DATE, keep_alive=keep_alive
    )
    start = b"HTTP/1.%d 200 OK\r\n" % min(minor, 1)
    assert data == start + CORS + b"X: y\r\n" + DATED + framing + b"\r\n"


def test_a_chunk_has_its_size_in_hex() -> None:
    assert chunk(b"x" * 26) == b"1a\r\n" + b"x" * 26 + b"\r\n"


def test_cors_for_all_origins() -> None:
    assert Cors(["*"]).header_lines(b"") == Cors(["*", "http://a:1"]).header_lines(b"http://b:1")
    assert Cors(["*"]).header_lines(b"") == (
        b"Access-Control-Allow-Headers: accept, content-type, authorization\r\n"
        b"Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n"
        b"Access-Control-Allow-Origin: *\r\n"
    )


@pytest.mark.parametrize("origin", [b"", b"http://b:1", b"http://a:1/", b"HTTP://A:1"])
def test_cors_for_listed_origins_only(origin: bytes) -> None:
    cors = Cors(["http://a:1"])
    assert cors.header_lines(origin) == b""
    assert cors.header_lines(b"http://a:1").endswith(b"Access-Control-Allow-Origin: http://a:1\r\n")


def test_the_date_changes_with_the_second(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = DateClock()
    monkeypatch.setattr(clocks, "time", lambda: 1_764_000_000.9)
    assert clock.date() == b"Mon, 24 Nov 2025 16:00:00 GMT"
    monkeypatch.setattr(clocks, "time", lambda: 1_764_000_001.0)
    assert clock.date() == b"Mon, 24 Nov 2025 16:00:01 GMT"


def test_headers_are_pairs_or_a_block() -> None:
    pairs = ((b"A", b"b: c"), (b"D", b""))
    block = b"A: b: c\r\nD: \r\n"
    assert header_block(pairs) == block
    assert header_pairs(block) == pairs
    assert Response(200, block).pairs == Response(200, pairs).pairs
    assert Response(200, pairs).block == block


def test_not_found_and_method_not_allowed_match_go() -> None:
    plain = ((b"Content-Type", TEXT), (b"X-Content-Type-Options", b"nosniff"))
    assert not_found() == Response(404, plain, b"404 page not found\n")
    rejection = method_not_allowed(b"GET")
    assert rejection == Response(405, ((b"Allow", b"GET"), *plain), b"Method Not Allowed\n")


def test_a_redirect_has_a_body_only_for_get() -> None:
    html = (b"Content-Type", b"text/html; charset=utf-8")
    location = (b"Location", b"/a?b&c<\"'>")
    assert redirect(b"GET", b"/a", b"b&c<\"'>") == Response(
        301,
        (html, location),
        b'<a href="/a?b&amp;c&lt;&#34;&#39;&gt;">Moved Permanently</a>.\n\n',
    )
    assert redirect(b"HEAD", b"/a", b"b&c<\"'>") == Response(301, (html, location))
    assert redirect(b"PUT", b"/a", b"b&c<\"'>") == Response(301, (location,))
