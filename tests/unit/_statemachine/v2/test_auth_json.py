"""Checks that users and roles follow Go's JSON rules (v2 contract 14.1)."""

import pytest

from vard_http._statemachine.v2.auth_json import (
    encode_role,
    encode_user,
    parse_role,
    parse_user,
    parse_user_change,
)
from vard_http._statemachine.v2.auth_model import Permissions, Role, User, UserChange


@pytest.mark.parametrize(
    ("text", "change"),
    [
        (b"{}", UserChange()),
        (b"null", UserChange()),
        (b' \t\r\n{"user":"u"}', UserChange(b"u")),
        (b'{"user":"u"} trailing', UserChange(b"u")),
        (b'{"user":"u"}{"user":"v"}', UserChange(b"u")),
        (b"nullx", UserChange()),
        (b'{"USER":"u","Password":"p","unknown":[1,{"a":null}]}', UserChange(b"u", b"p")),
        ('{"u\u017fer":"u","revo\u212ae":[]}'.encode(), UserChange(b"u", revoke=())),
        (b'{"user":"a","user":"b"}', UserChange(b"b")),
        (b'{"user":"a","user":null}', UserChange(b"a")),
        (b'{"user":null,"password":null,"roles":null}', UserChange()),
        (b'{"roles":[],"grant":["a"],"revoke":["b"]}', UserChange(b"", b"", (), (b"a",), (b"b",))),
        (b'{"roles":["a",null]}', UserChange(roles=(b"a", b""))),
        (b'{"roles":["a"],"roles":null}', UserChange()),
        (b'{"user":"\xff\xe2\x82x"}', UserChange("\ufffd\ufffd\ufffdx".encode())),
        (rb'{"user":"\ud800a\u00e9\ud83d\ude00"}', UserChange("\ufffda\u00e9\U0001f600".encode())),
        (b'{"x":' + b"1" * 5000 + b',"user":"u"}', UserChange(b"u")),
    ],
)
def test_a_user_request_is_parsed(text: bytes, change: UserChange) -> None:
    assert parse_user_change(text) == change


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b" ",
        b"notjson",
        b"[]",
        b'"user"',
        b"1",
        b"{",
        b'{"user":"u"',
        b'{"user":1}',
        b'{"user":"u","password":1}',
        b'{"user":["u"]}',
        b'{"roles":"a"}',
        b'{"roles":{}}',
        b'{"roles":[1]}',
        b'{"grant":{"a":1}}',
        b'{"x":NaN}',
        b'{"x":Infinity}',
        b'{"user":"a\nb"}',
        b'{"user":"\\x"}',
        b"\xef\xbb\xbf{}",
        b'{"x":' + b"[" * 100_000,
    ],
)
def test_an_invalid_user_raises(text: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011
        parse_user_change(text)


@pytest.mark.parametrize(
    ("text", "role"),
    [
        (b'{"role":"r"}', Role(b"r")),
        (b'{"role":"r","permissions":null,"grant":null}', Role(b"r")),
        (b'{"role":"r","permissions":{"kv":null}}', Role(b"r")),
        (b'{"role":"r","permissions":{"KV":{"READ":["a"]}}}', Role(b"r", Permissions((b"a",)))),
        (b'{"role":"r","grant":{}}', Role(b"r", grant=Permissions())),
        (
            b'{"role":"r","revoke":{"kv":{"read":[],"write":["w"]}}}',
            Role(b"r", revoke=Permissions((), (b"w",))),
        ),
        (
            b'{"role":"r","permissions":{"kv":{"read":["a"]}},"permissions":{"kv":{"write":["b"]}}}',
            Role(b"r", Permissions((b"a",), (b"b",))),
        ),
        (b'{"role":"r","grant":{"kv":{"read":["a"]}},"grant":null}', Role(b"r")),
    ],
)
def test_a_role_is_parsed(text: bytes, role: Role) -> None:
    assert parse_role(text) == role


@pytest.mark.parametrize(
    "text",
    [
        b'{"role":"r","permissions":[]}',
        b'{"role":"r","permissions":{"kv":{"read":"a"}}}',
        b'{"role":"r","grant":{"kv":[]}}',
    ],
)
def test_an_invalid_role_raises(text: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011
        parse_role(text)


@pytest.mark.parametrize(
    ("user", "text"),
    [
        (User(b"u", b"$2a$", None), b'{"user":"u","password":"$2a$","roles":null}'),
        (User(b"u", b"$2a$", ()), b'{"user":"u","password":"$2a$","roles":[]}'),
        (
            User(b"<u>", b"$", (b"b", b"&")),
            rb'{"user":"\u003cu\u003e","password":"$","roles":["b","\u0026"]}',
        ),
    ],
)
def test_a_user_is_encoded_as_etcd_encodes_it(user: User, text: bytes) -> None:
    assert encode_user(user) == text
    assert parse_user(text) == user


@pytest.mark.parametrize(
    ("role", "text"),
    [
        (Role(b"r"), b'{"role":"r","permissions":{"kv":{"read":null,"write":null}}}'),
        (
            Role(b"r", Permissions((b"/a*",), ())),
            b'{"role":"r","permissions":{"kv":{"read":["/a*"],"write":[]}}}',
        ),
        (
            Role(b"r", Permissions(), Permissions((), ()), Permissions()),
            b'{"role":"r","permissions":{"kv":{"read":null,"write":null}},'
            b'"grant":{"kv":{"read":[],"write":[]}},"revoke":{"kv":{"read":null,"write":null}}}',
        ),
    ],
)
def test_a_role_is_encoded_as_etcd_encodes_it(role: Role, text: bytes) -> None:
    assert encode_role(role) == text
    assert parse_role(text) == role
