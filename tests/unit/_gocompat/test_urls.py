"""Tests Go's rules for targets, paths, queries and forms (v2 contract 1.1, 4.1)."""

import itertools
import re
from urllib.parse import quote_from_bytes, unquote_to_bytes

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vard_http._api.v2.form import Form
from vard_http._gocompat.govalues import quote
from vard_http._gocompat.urls import (
    UrlError,
    clean_path,
    escape_non_ascii,
    escape_path,
    split_target,
    unescape,
)


@given(st.binary())
def test_unescape_reverses_escaping(raw: bytes) -> None:
    assert unescape(quote_from_bytes(raw, safe="").encode()) == raw
    assert unescape(escape_path(raw)) == raw


def test_unescape_agrees_with_urllib_and_rejects_what_that_leaves() -> None:
    """These bytes have a meaning in quoted-printable, whose decoder does the work."""
    alphabet = [bytes([each]) for each in b"%=3Dd_ \r\n\xff"]
    for parts in itertools.chain.from_iterable(
        itertools.product(alphabet, repeat=n) for n in range(6)
    ):
        text = b"".join(parts)
        if re.search(rb"%(?![3Dd]{2})", text):
            with pytest.raises(UrlError):
                unescape(text)
        else:
            assert unescape(text) == unquote_to_bytes(text)


@pytest.mark.parametrize(
    ("text", "quoted"),
    [
        (b"a%zz", '"%zz"'),
        (b"%", '"%"'),
        (b"%2", '"%2"'),
        (b"%41%g1x", '"%g1"'),
        (b"%%41", '"%%4"'),
        (b"%\xff\xff", '"%\\xff\\xff"'),
        (b'%"\\', '"%\\"\\\\"'),
        (b"%\n1", '"%\\n1"'),
        (b"%\x001", '"%\\x001"'),
    ],
)
def test_a_bad_escape_is_quoted_with_at_most_two_bytes_after_it(text: bytes, quoted: str) -> None:
    with pytest.raises(UrlError) as raised:
        unescape(text)
    assert str(raised.value) == f"invalid URL escape {quoted}"


@pytest.mark.parametrize(
    ("text", "quoted"),
    [
        ("ü".encode(), '"ü"'),
        ("\u2028".encode(), '"\\u2028"'),
        (b"\x07\x08\x0c\r\t\x0b\x7f", '"\\a\\b\\f\\r\\t\\v\\x7f"'),
        ("\U000e0001".encode(), '"\\U000e0001"'),
    ],
)
def test_quote_escapes_like_go(text: bytes, quoted: str) -> None:
    assert quote(text.decode("utf-8", "surrogateescape")) == quoted


@pytest.mark.parametrize(
    ("path", "cleaned"),
    [
        (b"/", b"/"),
        (b"", b"/"),
        (b"/a", b"/a"),
        (b"/a/", b"/a/"),
        (b"/a///", b"/a/"),
        (b"//a", b"/a"),
        (b"/a//b", b"/a/b"),
        (b"/a/./b", b"/a/b"),
        (b"/a/.", b"/a"),
        (b"/a/./", b"/a/"),
        (b"/a/..", b"/"),
        (b"/a/../", b"/"),
        (b"/a/../b", b"/b"),
        (b"/v2/keys/..", b"/v2"),
        (b"/v2/keys/../members", b"/v2/members"),
        (b"/../../x", b"/x"),
        (b"/...", b"/..."),
        (b"/..a/a..", b"/..a/a.."),
        (b"a", b"/a"),
    ],
)
def test_clean_path_resolves_dots_and_empty_segments(path: bytes, cleaned: bytes) -> None:
    assert clean_path(path) == cleaned


@given(st.lists(st.sampled_from([b"/", b"/", b".", b"a"]), max_size=12).map(b"".join))
def test_clean_path_is_idempotent(path: bytes) -> None:
    assert clean_path(clean_path(path)) == clean_path(path)


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        (b"/a?b=c", b"/a", b"b=c"),
        (b"/a??b", b"/a", b"?b"),
        (b"/a#b", b"/a#b", b""),
        (b"/a%2Fb%ff", b"/a/b\xff", b""),
        (b"/\xc3\xbc", b"/\xc3\xbc", b""),
        (b"http://h:1/a?b", b"/a", b"b"),
        (b"http://h", b"", b""),
        (b"mailto:x", b"", b""),
        (b"/a?%zz", b"/a", b"%zz"),
    ],
)
def test_a_target_is_split_into_path_and_query(target: bytes, path: bytes, query: bytes) -> None:
    assert split_target(target) == (path, query)


@pytest.mark.parametrize("target", [b"", b"a", b"/a%zz", b"/a\x00", b"/a?\x7f", b"/a\tb", b":x"])
def test_invalid_targets_are_rejected(target: bytes) -> None:
    with pytest.raises(UrlError):
        split_target(target)


def test_escape_non_ascii_leaves_ascii_unchanged() -> None:
    assert escape_non_ascii(b"/ \xc3\xbc%zz\x7f") == b"/ %c3%bc%zz\x7f"


def test_the_first_value_wins_and_the_body_precedes_the_query() -> None:
    form = Form(b"a=1&a=2&b=3", b"a=4&c=5&c=6")
    assert form.values == {b"a": b"1", b"b": b"3", b"c": b"5"}
    assert form.error is None


@pytest.mark.parametrize(
    ("body", "values"),
    [
        (b"value", {b"value": b""}),
        (b"a=b=c", {b"a": b"b=c"}),
        (b"&&=&=1", {b"": b""}),
        (b"%76alue=a+b%2B", {b"value": b"a b+"}),
    ],
)
def test_forms_are_decoded(body: bytes, values: dict[bytes, bytes]) -> None:
    assert Form(body, b"").values == values


@pytest.mark.parametrize(
    ("body", "query", "error"),
    [
        (b"a=%zz", b"b;c", 'invalid URL escape "%zz"'),
        (b"a=1", b"b;c", "invalid semicolon separator in query"),
        (b"a;b&c=%", b"", "invalid semicolon separator in query"),
        (b"%zz=1&d=%2", b"", 'invalid URL escape "%zz"'),
        (b"a&" * 9_999, b"", None),
        (b"a&" * 10_000, b"", "number of parameters exceeded limit"),
    ],
)
def test_a_form_reports_its_first_error_starting_with_the_body(
    body: bytes, query: bytes, error: str | None
) -> None:
    assert Form(body, query).error == error


def test_a_form_has_at_most_ten_thousand_parameters() -> None:
    assert Form(b"&".join([b"a=1"] * 10_000), b"").values == {b"a": b"1"}
    assert Form(b"&".join([b"a=1"] * 10_001), b"").error == "number of parameters exceeded limit"
