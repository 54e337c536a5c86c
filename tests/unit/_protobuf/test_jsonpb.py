"""How unusual JSON gateway requests are parsed or rejected.

The error texts were recorded from etcd 3.4.23.
"""

import pytest

from vard_http._gocompat.gojson import GoJsonError
from vard_http._protobuf.jsonpb import from_json, read_value
from vard_http._protobuf.messages import Compare, RangeRequest, RequestOp, TxnRequest
from vard_http._protobuf.protobuf import MAX_DEPTH, Message, decode, encode


def read(kind: type[Message], text: str) -> Message:
    return from_json(kind, read_value(text)[0])


@pytest.mark.parametrize(
    ("kind", "text", "reason"),
    [
        (RangeRequest, '{"serializable": ', "unexpected EOF"),
        (RangeRequest, '{"limit": ""}', "unexpected end of JSON input"),
        (RangeRequest, '{"limit": "2 x"}', "invalid character 'x' after top-level value"),
        (
            Compare,
            '{"target": 1.5}',
            "json: cannot unmarshal number 1.5 into Go value of type "
            "etcdserverpb.Compare_CompareTarget",
        ),
    ],
)
def test_invalid_json_is_rejected_with_gos_error_text(
    kind: type[Message], text: str, reason: str
) -> None:
    with pytest.raises(GoJsonError) as raised:
        read(kind, text)
    assert str(raised.value) == reason


def test_an_unpaired_surrogate_is_rejected_as_a_number() -> None:
    with pytest.raises(GoJsonError, match="invalid character"):
        read(RangeRequest, r'{"limit": "\ud800"}')


def nested_txn(levels: int) -> str:
    return '{"success":[{"request_txn":' * levels + "{}" + "}]}" * levels


@pytest.mark.parametrize("levels", [MAX_DEPTH // 2, 200, 300, 5000])
def test_a_request_that_is_nested_too_deeply_is_rejected(levels: int) -> None:
    with pytest.raises(GoJsonError, match="exceeded max depth"):
        read(TxnRequest, nested_txn(levels))


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (TxnRequest, nested_txn(MAX_DEPTH // 2 - 1)),
        (RequestOp, '{"request_put": {"key": "YQ=="}, "request_range": {"key": "YQ=="}}'),
        (Compare, '{"version": 1, "lease": 2}'),
    ],
    ids=["deepest", "two operations", "two targets"],
)
def test_a_request_means_the_same_to_members_that_read_it_from_the_log(
    kind: type[Message], text: str
) -> None:
    request = read(kind, text)
    assert encode(decode(kind, encode(request))) == encode(request)
