"""Fuzzes the JSON parsers for member requests and for v2 users and roles."""

import contextlib

from hypothesis import strategies as st

from tests.simulated.fuzz.mutations import mutated
from tests.simulated.fuzz.target import Target
from vard_http._gocompat.gojson import GoJsonError, read_peer_urls
from vard_http._statemachine.v2.auth_json import (
    encode_role,
    encode_user,
    parse_role,
    parse_user,
    parse_user_change,
)

_TOKENS = (
    b'"',
    b"{",
    b"}",
    b"[",
    b"]",
    b",",
    b":",
    b"null",
    b"1e999",
    b"-",
    b"NaN",
    b"\\ud800",
    b"\\u",
    b"\xff",
    b"9" * 5000,
    b"[" * 20_000,
    b'{"a":' * 20_000,
)
_VALID = st.sampled_from(
    (
        b'{"peerURLs":["http://a:1","http://b:2"],"x":{"y":[1,2.5e3,true,null]}}',
        b'{"user":"u","password":"p","roles":["r"],"grant":["g"],"revoke":["v"]}',
        b'{"role":"r","permissions":{"kv":{"read":["/*"],"write":[]}},"grant":{"kv":{"read":[]}}}',
    )
)


def check_json(text: bytes) -> None:
    """Checks that each parser raises only its documented error, and that results round-trip."""
    with contextlib.suppress(GoJsonError):
        assert all(isinstance(url, str) for url in read_peer_urls(text))
    with contextlib.suppress(ValueError):
        parse_user_change(text)
    with contextlib.suppress(ValueError):
        user = parse_user(text)
        assert parse_user(encode_user(user)) == user
    with contextlib.suppress(ValueError):
        role = parse_role(text)
        assert parse_role(encode_role(role)) == role


TARGET = Target(
    "json", mutated(_VALID, _TOKENS, max_edits=5) | st.binary(max_size=40), check_json, 500
)
