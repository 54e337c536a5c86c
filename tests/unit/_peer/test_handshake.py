"""The encoding and parsing of the peer handshake."""

import pytest

from vard_http._peer.handshake import (
    Handshake,
    HandshakeRejected,
    encode_request,
    parse_request,
    parse_response,
    proxy_advice,
)


def test_a_handshake_survives_encoding_and_parsing() -> None:
    handshake = Handshake(2**64 - 1, 1, 2**63, ("http://a:1", "http://b:2"))
    assert parse_request(encode_request(handshake, "host:1")) == handshake


@pytest.mark.parametrize(
    ("response", "status"),
    [
        (b"", 400),
        (b"HTTP/1.1\r\n\r\n", 400),
        (b"HTTP/1.1 \xb2\xb2\xb2 x\r\n\r\n", 400),
        (b"HTTP/1.1 410 Gone\r\n\r\nremoved\n", 410),
        (b"HTTP/1.1 101 x\r\nUpgrade: other\r\n\r\n", 101),
        (b"HTTP/1.1 " + b"1" * 5000 + b" x\r\n\r\n", 400),
    ],
)
def test_any_response_but_the_upgrade_is_a_rejection(response: bytes, status: int) -> None:
    with pytest.raises(HandshakeRejected) as rejected:
        parse_response(response)
    assert rejected.value.status == status


@pytest.mark.parametrize(
    ("body", "blames_proxy"), [(b"this member has no data yet", False), (b"no upstream", True)]
)
def test_only_a_foreign_503_is_blamed_on_a_proxy(body, blames_proxy):
    with pytest.raises(HandshakeRejected) as rejected:
        parse_response(b"HTTP/1.1 503 Service Unavailable\r\n\r\n" + body)
    assert (proxy_advice(rejected.value) is not None) is blames_proxy
