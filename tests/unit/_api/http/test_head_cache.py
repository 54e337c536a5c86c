"""Checks that a head which is routed like a cached one gets the result of parsing it."""

import itertools

from msgspec.structs import replace

from vard_http._api.http.handler import ClientHandler
from vard_http._listener import BadRequest, RequestHandler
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
    """Returns a head, without what only its routing reads, and its route."""
    try:
        head, routed = route(*arguments)
    except BadRequest as error:
        return str(error)
    return replace(head, target=b"", memory_bytes=0), routed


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
