"""Tests that request bodies are read correctly, however their bytes are split."""

import re

import pytest

from vard_http._listener.body import MAX_CHUNK_LINE_BYTES, BodyReader

NEXT_REQUEST = b"GET / HTTP/1.1\r\n"
LIMIT = 1000

CHUNKED = [
    (b"0\r\n\r\n", b""),
    (b"7\r\nvalue=1\r\n0\r\n\r\n", b"value=1"),
    (b"3\r\nval\r\n4\r\nue=1\r\n0\r\n\r\n", b"value=1"),
    (b"0007;x=y\r\nvalue=1\r\n0\r\nTrailer: t\r\n\r\n", b"value=1"),
    (b"7 \r\nvalue=1\r\n0\r\n\r\n", b"value=1"),
    (b"A\r\n0123456789\r\na\r\n0123456789\r\n0\r\n\r\n", b"0123456789" * 2),
]


def feed_pieces(body: BodyReader, *pieces: bytes) -> bytearray:
    """Feeds the pieces one by one, and returns the bytes that follow the body."""
    buffer = bytearray()
    for piece in pieces:
        buffer += piece
        if not body.complete and body.error is None:
            body.feed(buffer)
    return buffer


@pytest.mark.parametrize(("text", "data"), CHUNKED)
def test_a_chunked_body_is_the_same_wherever_it_is_split(text: bytes, data: bytes) -> None:
    whole = text + NEXT_REQUEST
    for split in range(len(whole) + 1):
        body = BodyReader(None, LIMIT)
        rest = feed_pieces(body, whole[:split], whole[split:])
        assert (bytes(body.data), body.complete, body.error) == (data, True, None)
        assert rest == NEXT_REQUEST


@pytest.mark.parametrize(("text", "data"), CHUNKED)
def test_a_chunked_body_may_arrive_byte_by_byte(text: bytes, data: bytes) -> None:
    body = BodyReader(None, LIMIT)
    assert feed_pieces(body, *(bytes([byte]) for byte in text)) == b""
    assert (bytes(body.data), body.complete) == (data, True)


def test_a_body_of_known_length_is_the_same_wherever_it_is_split() -> None:
    whole = b"value=1" + NEXT_REQUEST
    for split in range(len(whole) + 1):
        body = BodyReader(7, LIMIT)
        assert feed_pieces(body, whole[:split], whole[split:]) == NEXT_REQUEST
        assert (bytes(body.data), body.complete) == (b"value=1", True)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b"zz\r\n", "invalid byte in chunk length"),
        (b"-1\r\n", "invalid byte in chunk length"),
        (b"\r\n", "invalid byte in chunk length"),
        (b"7\r\nvalue=1xx", "malformed chunked encoding"),
        (b"7\r\nvalue=1\n0", "malformed chunked encoding"),
        (b"7;a\nvalue=1\r\n", "chunked line ends with bare LF"),
        (b"7;a\rb\r\nvalue=1\r\n", "invalid CR in chunked line"),
        (b"0\r\n \r\n", "malformed MIME header line"),
        (b"0\r\nGET /a:b HTTP/1.1\r\n", "malformed MIME header line"),
        (b"0" * 16 + b"7\r\n", "http chunk length too large"),
        (b"0" * (MAX_CHUNK_LINE_BYTES + 1), "header line too long"),
    ],
)
def test_malformed_chunks_give_gos_error_message(text: bytes, error: str) -> None:
    body = BodyReader(None, LIMIT)
    feed_pieces(body, text)
    assert body.error == error
    assert not body.complete


@pytest.mark.parametrize("line_end", [b"\n", b"\r\r\n", b"\rx\r\n", b"\n\r\n"])
@pytest.mark.parametrize("text", [text for text, _ in CHUNKED])
def test_only_crlf_ends_a_line_of_a_chunked_body(text: bytes, line_end: bytes) -> None:
    """Otherwise a client could smuggle a request past a proxy that ends the line elsewhere."""
    for crlf in re.finditer(b"\r\n", text):
        body = BodyReader(None, LIMIT)
        feed_pieces(body, text[: crlf.start()] + line_end + text[crlf.end() :] + NEXT_REQUEST)
        assert body.error is not None
        assert not body.complete


@pytest.mark.parametrize(
    ("extension_bytes", "data_bytes", "is_rejected"),
    [(0, 1, False), (28, 1, False), (40, 1, True), (4000, 1, True), (400, 200, False)],
)
def test_a_body_that_is_mostly_chunk_extensions_is_rejected(
    extension_bytes: int, data_bytes: int, is_rejected: bool
) -> None:
    chunk = b"%x;%b\r\n%b\r\n" % (data_bytes, b"e" * extension_bytes, b"v" * data_bytes)
    body = BodyReader(None, LIMIT)
    feed_pieces(body, *[chunk] * 1000, b"0\r\n\r\n")
    assert body.error == ("chunked encoding contains too much non-data" if is_rejected else None)


@pytest.mark.parametrize("length", [10, None])
def test_a_truncated_body_gives_unexpected_eof(length: int | None) -> None:
    body = BodyReader(length, LIMIT)
    feed_pieces(body, b"5\r\nv")
    body.feed_eof()
    assert body.error == "unexpected EOF"


@pytest.mark.parametrize(
    ("body", "text"),
    [(BodyReader(30, 10), b"x" * 30), (BodyReader(None, 10), b"1e\r\n" + b"x" * 30 + b"\r\n")],
)
def test_bytes_beyond_the_limit_are_counted_and_discarded(body: BodyReader, text: bytes) -> None:
    feed_pieces(body, text[:8], text[8:])
    assert (bytes(body.data), body.overflow, body.full) == (b"x" * 10, 20, True)
