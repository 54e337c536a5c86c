"""Tests that compare our protobuf codec with Google's, using the same message declarations."""

import random

import pytest

from tests.harness.samples.protobuf_messages import ALL, REFERENCE_CLASSES, random_message
from vard_http._protobuf import protobuf
from vard_http._protobuf.messages import (
    Compare,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from vard_http._protobuf.protobuf import (
    DecodeError,
    Message,
    decode,
    encode,
    varint,
)
from vard_http._protobuf.tags import tag_of


@pytest.mark.parametrize("kind", ALL, ids=lambda kind: kind.__name__)
def test_messages_are_encoded_and_decoded_as_protobuf_does(kind: type[Message]) -> None:
    rng = random.Random(kind.__name__)
    for _ in range(30):
        message = random_message(kind, rng)
        data = encode(message)
        reference = REFERENCE_CLASSES[kind.__name__]()
        reference.ParseFromString(data)
        reencoded = reference.SerializeToString(deterministic=True)
        assert encode(decode(kind, reencoded)) == encode(decode(kind, data)) == data
        assert len(reencoded) == len(data)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\x0a", "unexpected EOF"),
        (b"\x0a\x05ab", "unexpected EOF"),
        (b"\x18", "unexpected EOF"),
        (b"\x18" + b"\xff" * 11, "proto: integer overflow"),
        (b"\x08\x01", "proto: wrong wireType = 0 for field Key"),
        (b"\x0c", "proto: PutRequest: wiretype end group for non-group"),
        (b"\x00\x00", "proto: PutRequest: illegal tag 0 (wire type 0)"),
        (b"\x7e", "proto: illegal wireType 6"),
        (b"\x7a\x05a", "unexpected EOF"),
    ],
)
def test_malformed_input_is_rejected_with_etcds_error_text(data: bytes, reason: str) -> None:
    with pytest.raises(DecodeError) as raised:
        decode(PutRequest, data)
    assert str(raised.value) == reason


@pytest.mark.parametrize("kind", ALL, ids=lambda kind: kind.__name__)
def test_the_ordered_decoder_agrees_with_the_general_one(kind, monkeypatch):
    def outcome(data):
        try:
            return decode(kind, data)
        except DecodeError as error:
            return str(error)

    rng = random.Random(kind.__name__)
    inputs = []
    for _ in range(15):
        data = encode(random_message(kind, rng))
        inputs += (data, data + encode(random_message(kind, rng)))
        for position in rng.sample(range(len(data)), min(len(data), 8)):
            inputs += (data[:position], data[:position] + rng.randbytes(1) + data[position + 1 :])
    outcomes = [outcome(data) for data in inputs]
    monkeypatch.setitem(
        protobuf._ordered_decoders, kind, lambda *_: b""[0]
    )  # It raises IndexError.
    assert outcomes == [outcome(data) for data in inputs]


def test_unknown_fields_are_skipped() -> None:
    # Field 15 occurs as a varint, as bytes, as a fixed32, as a fixed64 and as a group.
    unknown = b"\x78\x05" + b"\x7a\x01x" + b"\x7d1234" + b"\x79" + bytes(8) + b"\x7b\x08\x01\x7c"
    assert decode(PutRequest, unknown + b"\x0a\x01k" + unknown).key == b"k"


def test_the_last_member_of_a_oneof_wins() -> None:
    data = encode(Compare(version=5)) + encode(Compare(value=b"v")) + encode(Compare(lease=7))
    assert decode(Compare, data) == Compare(lease=7)


def test_repeated_numbers_may_be_packed_or_unpacked() -> None:
    # Field 5 occurs first as the single varint 1, and then packed as [0, 1].
    assert decode(WatchCreateRequest, b"\x28\x01\x2a\x02\x00\x01").filters == [1, 0, 1]


def test_the_nesting_depth_is_limited() -> None:
    txn = b""
    for _ in range(200):
        operation = tag_of(RequestOp, "request_txn") + varint(len(txn)) + txn
        txn = tag_of(TxnRequest, "success") + varint(len(operation)) + operation
    with pytest.raises(DecodeError, match="too many messages"):
        decode(TxnRequest, txn)


@pytest.mark.parametrize(
    "kind", [kind for kind in ALL if not kind.ONEOF], ids=lambda kind: kind.__name__
)
def test_a_message_in_several_parts_is_merged_as_protobuf_does(kind: type[Message]) -> None:
    rng = random.Random(kind.__name__)
    for _ in range(30):
        data = b"".join(encode(random_message(kind, rng)) for _ in range(3))
        ours = encode(decode(kind, data))
        reference = REFERENCE_CLASSES[kind.__name__]
        assert reference.FromString(ours) == reference.FromString(data)


def test_a_repeated_member_of_a_oneof_is_replaced_as_in_etcd() -> None:
    """Google's package merges the two. etcd 3.4.23 responds with "key is not provided"."""
    parts = [RequestOp(request_put=put) for put in (PutRequest(key=b"k"), PutRequest(value=b"v"))]
    assert decode(RequestOp, b"".join(map(encode, parts))) == parts[1]
