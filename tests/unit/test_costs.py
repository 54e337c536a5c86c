"""Tests that every parser an untrusted client can reach takes time linear in its input.

Each test compares the CPU time of a small input with that of one GROWTH times as large.
"""

import contextlib
import gc
import time
from collections.abc import Callable
from functools import partial
from typing import Final

import pytest

from vard_http._api.common.basic_auth import parse_basic_auth
from vard_http._api.common.route_table import RouteTable
from vard_http._api.http.diagnostics import read_level
from vard_http._api.http.routing import redirect
from vard_http._api.v2.form import Form
from vard_http._api.v2.keys import parse_keys_head, parse_operation
from vard_http._api.vard.codec import FrameError, parse_request
from vard_http._gocompat.gojson import GoJsonError, read_peer_urls
from vard_http._gocompat.media_types import check_media_type
from vard_http._gocompat.urls import UrlError, clean_path, split_target, without_port
from vard_http._listener.body import BodyReader
from vard_http._listener.http1 import BadRequest, find_head_end, parse_head
from vard_http._peer.handshake import HandshakeRejected
from vard_http._peer.handshake import parse_request as parse_handshake
from vard_http._protobuf.administration import AuthRoleGrantPermissionRequest
from vard_http._protobuf.jsonpb import read_value
from vard_http._protobuf.messages import PutResponse
from vard_http._protobuf.protobuf import decode
from vard_http._server.routes import REPLICA_ROUTES, V2_ROUTES
from vard_http._statemachine.v2 import Event, Store, StoreError
from vard_http._statemachine.v2.auth_json import parse_role, parse_user_change

SMALL_INPUT_BYTES: Final = 1 << 14
GROWTH: Final = 8
MAX_COST_RATIO: Final = 3 * GROWTH
"""This lies between linear growth (GROWTH) and quadratic growth (GROWTH * GROWTH)."""

NEGLIGIBLE_SECONDS: Final = 0.002
"""A large input that takes less CPU time than this always passes."""

ATTEMPTS: Final = 12
"""A test measures up to this many times, and passes at the first linear result."""

FORM: Final = b"application/x-www-form-urlencoded"
START: Final = b"GET / HTTP/1.1\r\nHost: h\r\n"


def fields(block: bytes) -> None:
    parse_head(START + block + b"\r\n\r\n")


def chunks(piece: bytes) -> None:
    body = BodyReader(None, 1 << 30)
    body.feed(bytearray(piece))


def byte_by_byte(text: bytes) -> None:
    buffer = bytearray()
    for code in text:
        start = len(buffer)
        buffer.append(code)
        find_head_end(buffer, start, first=False)


def write_while_watched(path: bytes) -> None:
    def deliver(_: Event) -> bool:
        return True

    store = Store()
    for watched in (b"/", path[: len(path) // 2]):
        store.watch(watched, recursive=True, stream=True, deliver=deliver, on_gap=lambda: None)
    store.set(path, b"", now=1)


def put(path: bytes) -> None:
    parse_operation(parse_keys_head(b"PUT", b"/v2/keys" + path, b"", FORM), b"value=1", 1)


def _find_route(path: bytes) -> object:
    table = RouteTable()
    table.add((*V2_ROUTES, *REPLICA_ROUTES))
    return table.find(b"GET", path)


PARSERS: Final[dict[str, tuple[Callable[[bytes], object], bytes, bytes, bytes]]] = {
    # Each case is a parser and its input: a prefix, a part that is repeated, and a suffix.
    "segments in a path": (_find_route, b"", b"/a", b""),
    "segments in a metrics path": (
        _find_route,
        b"/metrics",
        b"/a",
        b"",
    ),
    "dots in a path": (clean_path, b"", b"/a/..", b"//"),
    "escapes in a target": (split_target, b"/", b"%41", b""),
    "a broken escape": (split_target, b"/", b"%41", b"%4"),
    "a scheme without end": (split_target, b"", b"a", b""),
    "a redirect": (lambda path: redirect(b"GET", path, path), b"/", b"\xff", b""),
    "segments in a key": (put, b"", b"/a", b""),
    "parameters": (lambda body: Form(body, b""), b"", b"a&", b""),
    "named parameters": (lambda body: Form(body, b""), b"", b"a=%41&", b""),
    "semicolons in a form": (lambda body: Form(body, b""), b"", b";&", b""),
    "escapes in a value": (lambda body: Form(body, b""), b"value=", b"%41x", b""),
    "digits": (
        lambda text: parse_operation(parse_keys_head(b"GET", b"/v2/keys", text, b""), b"", 1),
        b"waitIndex=",
        b"1",
        b"",
    ),
    "parameters of a media type": (check_media_type, FORM, b";a=b", b""),
    "spaces in a media type": (check_media_type, FORM + b";", b" ", b"x"),
    "a quoted string in a media type": (check_media_type, FORM + b';a="', b"\\a", b""),
    "a token in a media type": (check_media_type, b"", b"a", b""),
    "header fields": (fields, b"", b"a: b\r\n", b"c:"),
    "a repeated header field": (fields, b"Host: h", b"\r\nHost: h", b""),
    "a folded header field": (fields, b"X: a", b"\r\n b", b""),
    "spaces in a header field": (fields, b"X: a", b" ", b"b"),
    "a long Host": (fields, b"X: a\r\nHost: ", b"[", b""),
    "a long Connection": (fields, b"Connection: ", b"close,", b""),
    "a head that comes byte by byte": (byte_by_byte, START, b"X: y\r\n", b"\r\n"),
    "colons in a host": (without_port, b"", b":", b""),
    "chunks": (chunks, b"", b"1\r\nx\r\n", b""),
    "a trailer": (chunks, b"0\r\n", b"a: b\r\n", b""),
    "a password": (parse_basic_auth, b"Basic ", b"YTph", b""),
    "a user's roles": (parse_user_change, b'{"roles":[', b'"a",', b'"a"]}'),
    "repeated fields of a user": (parse_user_change, b"{", b'"user":"a",', b'"user":"a"}'),
    "brackets for a user": (parse_user_change, b"", b"[", b""),
    "a role's permissions": (parse_role, b'{"permissions":{"kv":{"read":[', b'"a",', b'"a"]}}}'),
    "peer URLs": (read_peer_urls, b'{"peerURLs":[', b'"a",', b'"a"]}'),
    "brackets for peer URLs": (read_peer_urls, b"", b"[", b""),
    "escapes in JSON": (read_peer_urls, b'"', b"\\n", b'"'),
    "invalid JSON for v3": (lambda text: read_value(text.decode()), b"[", b"1,", b"x"),
    # Field 2, `perm`, holding field 2, `key`.
    "a protobuf message in many parts": (
        partial(decode, AuthRoleGrantPermissionRequest),
        b"",
        b"\x12\x03\x12\x01k",
        b"",
    ),
    # Field 2, `prev_kv`, which stays encoded, holding field 1, `key`.
    "an encoded message in many parts": (
        partial(decode, PutResponse),
        b"",
        b"\x12\x03\x0a\x01k",
        b"",
    ),
    "brackets for a log level": (read_level, b"", b"[", b""),
    "digits for a log level": (read_level, b"", b"1", b""),
    "a peer's handshake": (parse_handshake, b"GET / HTTP/1.1\r\n", b"a: b\r\n", b"\r\n"),
    "vard's request": (parse_request, b"1 PUT ", b"a ", b""),
    "spaces in vard's request": (parse_request, b"1 PUT ", b" ", b"a"),
    "writing a deep key that is being watched": (write_while_watched, b"", b"/a", b""),
}

PARSE_ERRORS: Final = (
    GoJsonError,
    ValueError,
    RecursionError,
    StoreError,
    UrlError,
    BadRequest,
    HandshakeRejected,
    FrameError,
)


def cpu_seconds(parser: Callable[[bytes], object], text: bytes) -> float:
    """Returns the parser's CPU time. The garbage collector is off, as it would scan other tests'
    data.
    """
    gc.collect(0)
    gc.disable()
    try:
        started = time.thread_time()
        with contextlib.suppress(*PARSE_ERRORS):
            parser(text)
        return time.thread_time() - started
    finally:
        gc.enable()


@pytest.mark.parametrize("name", PARSERS)
def test_cpu_time_is_linear_in_the_input_size(name: str) -> None:
    parser, start, repeated, end = PARSERS[name]
    count = SMALL_INPUT_BYTES // len(repeated)
    small = start + repeated * count + end
    large = start + repeated * (GROWTH * count) + end
    # Other load can only slow a run down, so the minimum counts.
    fastest_small = float("inf")
    fastest_large = float("inf")
    for _ in range(ATTEMPTS):
        fastest_small = min(fastest_small, cpu_seconds(parser, small))
        fastest_large = min(fastest_large, cpu_seconds(parser, large))
        if fastest_large < max(MAX_COST_RATIO * fastest_small, NEGLIGIBLE_SECONDS):
            return
    pytest.fail(f"{GROWTH} times the bytes: {fastest_small:.6f} s became {fastest_large:.6f} s")
