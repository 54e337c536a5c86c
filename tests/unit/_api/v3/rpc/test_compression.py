"""Tests of gRPC calls whose messages are compressed with gzip."""

import gzip

import pytest

from vard_http._api.v3.rpc.grpc_wire import MAX_COMPRESSED_BYTES, compress_messages, decompress
from vard_http._statemachine.mvcc.errors import INTERNAL, RESOURCE_EXHAUSTED, StatusError

COMPRESSED = gzip.compress(bytes(1000))


def test_a_message_may_expand_to_the_size_limit():
    assert decompress(COMPRESSED, 1000, gzip=True) == bytes(1000)


@pytest.mark.parametrize(
    ("data", "code", "text"),
    [
        (gzip.compress(bytes(1 << 20)), RESOURCE_EXHAUSTED, "larger than max (1001 vs. 1000)"),
        (COMPRESSED[:-1], INTERNAL, "unexpected EOF"),
        (COMPRESSED + b"x", INTERNAL, "data follows the end of the message"),
        (b"not compressed", INTERNAL, "gzip: incorrect header check"),
    ],
    ids=["too large", "truncated", "trailing data", "not gzip"],
)
def test_an_invalid_message_is_rejected_with_the_reason(data, code, text):
    with pytest.raises(StatusError) as raised:
        decompress(data, 1000, gzip=True)
    assert raised.value.code == code
    assert raised.value.text.endswith(text)


def test_a_response_is_compressed_unless_that_would_take_long():
    small = compress_messages([b"abc"])
    assert small[:5] == b"\1" + (len(small) - 5).to_bytes(4)
    assert gzip.decompress(small[5:]) == b"abc"
    large = bytes(MAX_COMPRESSED_BYTES + 1)
    assert compress_messages([large]) == len(large).to_bytes(5) + large
