"""Tests that Content-Type headers are parsed as Go parses them (v2 contract 4.1)."""

import pytest

from vard_http._gocompat.media_types import FORM_MEDIA_TYPE, check_media_type


@pytest.mark.parametrize(
    ("header", "media_type"),
    [
        (b"", b"application/octet-stream"),
        (FORM_MEDIA_TYPE, FORM_MEDIA_TYPE),
        (FORM_MEDIA_TYPE.upper(), FORM_MEDIA_TYPE),
        (b" " + FORM_MEDIA_TYPE + b" ", FORM_MEDIA_TYPE),
        (FORM_MEDIA_TYPE + b";", FORM_MEDIA_TYPE),
        (FORM_MEDIA_TYPE + b"; charset=utf-8", FORM_MEDIA_TYPE),
        (FORM_MEDIA_TYPE + b' ; charset="utf\\"-8" ;x=y', FORM_MEDIA_TYPE),
        (FORM_MEDIA_TYPE + b"; a=1; a=1", FORM_MEDIA_TYPE),
        (b"bogus", b"bogus"),
        (b"multipart/form-data", b"multipart/form-data"),
    ],
)
def test_valid_headers_give_their_media_type(header: bytes, media_type: bytes) -> None:
    assert check_media_type(header) == (media_type, None)


@pytest.mark.parametrize(
    ("header", "error"),
    [
        (b"; x", "mime: no media type"),
        (b"/", "mime: no media type"),
        (b"a/b/c", "mime: unexpected content after media subtype"),
        (b"text/", "mime: expected token after slash"),
        (b"t\xc3\xabxt/plain", "mime: expected slash after first token"),
        (b"text / plain", "mime: expected slash after first token"),
    ],
)
def test_an_invalid_media_type_gives_gos_error(header: bytes, error: str) -> None:
    assert check_media_type(header) == (b"", error)


@pytest.mark.parametrize(
    ("parameters", "error"),
    [
        (b"; a", "mime: invalid media parameter"),
        (b"; =x", "mime: invalid media parameter"),
        (b"; a=b; c", "mime: invalid media parameter"),
        (b'; charset="utf-8', "mime: invalid media parameter"),
        (b"; a=1; A=2", "mime: duplicate parameter name"),
    ],
)
def test_an_invalid_parameter_gives_the_media_type_and_gos_error(
    parameters: bytes, error: str
) -> None:
    assert check_media_type(FORM_MEDIA_TYPE + parameters) == (FORM_MEDIA_TYPE, error)
