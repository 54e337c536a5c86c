"""Checks that a head which is routed like a cached one gets the result of parsing it."""

import itertools

from msgspec.structs import replace

from vard_http._api.http.handler import ClientHandler
from vard_http._listener import BadRequest, RequestHandler
from vard_http._listener.handler import HEAD_CACHE_ENTRIES
from vard_http._listener.http1 import find_head_end
from vard_http.embed import Server

METHODS = (b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS")
KEYS = (
    *(b"", b"/", b"x", b"/a", b"/a/b", b"/a/", b"//a", b"/.", b"/a/../b", b"/.a", b"/a" * 600),
    *(b"/a%cb" % byte for byte in range(256)),
    *(b"/%2F", b"/a\n\n"),
)
QUERIES = (b"", b"?", b"?quorum=true", b"?wait=true&recursive=1", b"?wait=x", b"?value=/a")
FIELDS = (
    b"Host: localhost\r\n",
    b"Host: localhost\r\nOrigin: http://other.example\r\n",
    b"Host: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 7\r\n",
)


def outcome(route, *arguments):
    """Returns a head without the estimate of its memory, and its route."""
    try:
        head, routed = route(*arguments)
    except BadRequest as error:
        return str(error)
    return replace(head, memory_bytes=0), routed


async def test_the_cache_changes_no_route():
    async with Server(shared_loop=True) as server:
        caching, parsing = (ClientHandler(server.member.service) for _ in range(2))
        derived = 0
        for method, query, fields, key in itertools.product(METHODS, QUERIES, FIELDS, KEYS):
            raw = b"%b /v2/keys%b%b HTTP/1.1\r\n%b\r\n" % (method, key, query, fields)
            if caching.route_like_cached(raw, False):
                derived += 1
                assert find_head_end(bytearray(raw), 0, first=True) == len(raw), raw
            expected = outcome(RequestHandler.parse_and_route, parsing, raw, False)
            assert outcome(caching.parse_and_route, raw, False) == expected, raw
    assert derived > 10_000


async def test_many_keys_do_not_displace_the_head_that_they_share():
    template = b"GET /v2/keys/%d HTTP/1.1\r\nHost: localhost\r\n\r\n"
    async with Server(shared_loop=True) as server:
        handler = ClientHandler(server.member.service)
        handler.parse_and_route(template % 0, False)
        for key in range(1, 2 * HEAD_CACHE_ENTRIES):
            assert handler.route_like_cached(template % key, False)
