"""Tests the parsing of /v2/members bodies, with error messages recorded from etcd 3.4.23."""

import pytest

from vard_http._gocompat.gojson import GoJsonError, read_peer_urls

STRUCT = r'struct { PeerURLs []string "json:\"peerURLs\"" }'


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b"", "unexpected end of JSON input"),
        (b'{"a":[1,', "unexpected end of JSON input"),
        (b'"a', "unexpected end of JSON input"),
        (b"x", "invalid character 'x' looking for beginning of value"),
        (b"'", r"invalid character '\'' looking for beginning of value"),
        (b"\xe9", "invalid character 'é' looking for beginning of value"),
        (b"\xa0", r"invalid character '\u00a0' looking for beginning of value"),
        (b"\x00", r"invalid character '\x00' looking for beginning of value"),
        (b"{x", "invalid character 'x' looking for beginning of object key string"),
        (b'{"a":1,}', "invalid character '}' looking for beginning of object key string"),
        (b'{"a" x', "invalid character 'x' after object key"),
        (b"{} x", "invalid character 'x' after top-level value"),
        (b"01", "invalid character '1' after top-level value"),
        (b'"\n"', r"invalid character '\n' in string literal"),
        (b"[1 2]", "invalid character '2' in a value"),
        (b"[1,]", "invalid character ']' looking for beginning of value"),
        (b"[" * 10_001, "exceeded max depth"),
        (b"[" * 10_001 + b"]" * 10_001, "exceeded max depth"),
        (b'"' + b"[" * 10_001 + b'" x', "invalid character 'x' after top-level value"),
        (b"[]", f"json: cannot unmarshal array into Go value of type {STRUCT}"),
        (b"1", f"json: cannot unmarshal number into Go value of type {STRUCT}"),
        (
            b'{"peerURLs":true}',
            "json: cannot unmarshal bool into Go struct field .peerURLs of type []string",
        ),
        (
            b'{"peerURLs":["http://a:1",{}]}',
            "json: cannot unmarshal object into Go struct field .peerURLs of type string",
        ),
    ],
    ids=lambda each: repr(each[:30]),
)
def test_invalid_bodies_give_gos_error_message(text: bytes, reason: str) -> None:
    with pytest.raises(GoJsonError) as raised:
        read_peer_urls(text)
    assert str(raised.value) == reason


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        (b"{}", []),
        (b"null", []),
        (b'{"peerURLs":null}', []),
        (b'{"peerURLs":["a","b"]}', ["a", "b"]),
        (b'\n{ "PEERURLS" : [ "a" ] }\t', ["a"]),
        (b'{"name":{"peerURLs":["x"]},"peerURLs":["a"],"other":["y"]}', ["a"]),
        (b'{"peerURLs":["a"],"peerurls":["b"]}', ["b"]),
        (b'{"peerURLs":["\\u00fc\\n\xff\\ud800"]}', ["ü\n\ufffd\ufffd"]),
        (b'{"deep":' + b"[" * 100 + b"]" * 100 + b',"peerURLs":["a"]}', ["a"]),
    ],
    ids=lambda each: repr(each[:30]),
)
def test_peer_urls_are_read_by_gos_rules(text: bytes, urls: list[str]) -> None:
    assert read_peer_urls(text) == urls
