"""Tests the parsing of the Authorization header (v2 contract 14.1)."""

import pytest

from vard_http._api.common.basic_auth import parse_basic_auth


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        (b"Basic dTpw", (b"u", b"p")),
        (b"basic dTpw", (b"u", b"p")),
        (b"BASIC dTpw", (b"u", b"p")),
        (b"Basic dTo=", (b"u", b"")),
        (b"Basic OnA=", (b"", b"p")),
        (b"Basic dTpwOnE=", (b"u", b"p:q")),
        (b"Basic dTr//w==", (b"u", b"\xff\xff")),
        (b"Basic", None),
        (b"Basic ", None),
        (b"Basic  dTpw", None),
        (b"Basic\tdTpw", None),
        (b"Basic !!!", None),
        (b"Basic cm9vdA==", None),
        (b"Basic dTo", None),
        (b"Basic dTpw=", None),
        (b"Basic dTpwdTpw====", None),
        (b"Basic dTr__w==", None),
        (b"Bearer dTpw", None),
        (b"\xff\xff\xff\xff\xff dTpw", None),
        (b"", None),
    ],
)
def test_basic_auth_is_parsed_like_go(header: bytes, expected: tuple[bytes, bytes] | None) -> None:
    assert parse_basic_auth(header) == expected
