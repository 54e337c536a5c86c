"""How JSON requests are parsed under a claim of etcd 3.6 or later."""

import pytest

from vard_http._gocompat.gojson import GoJsonError
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protojson import parse


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        ("9223372036854775807", (1 << 63) - 1),
        ("9007199254740993.0", (1 << 53) + 1),
        ('"-12e2"', -1200),
        ("100E-2", 1),
        ("0e999", 0),
    ],
)
def test_a_whole_number_is_read_exactly_in_any_notation(text, limit):
    assert parse(pb.RangeRequest, f'{{"limit":{text}}}')[0].limit == limit


@pytest.mark.parametrize(
    "members",
    [
        '"limit":9223372036854775808',
        '"limit":1e999999999',
        '"limit":1e-999',
        '"limit":" 1"',
        '"limit":"null"',
        '"limit":true',
        '"key":"Y"',
        '"key":"YQ="',
        '"key":"\u00e4"',
        '"key":[97]',
        '"key":null,"key":"YQ=="',
        '"sort_order":1.5',
    ],
)
def test_an_invalid_field_is_rejected(members):
    with pytest.raises(GoJsonError):
        parse(pb.RangeRequest, f"{{{members}}}")


def test_unknown_fields_and_enum_names_are_ignored_even_if_repeated():
    text = '{"x":1,"x":2,"filters":["NOPE","NODELETE"]}'
    assert parse(pb.WatchCreateRequest, text) == (pb.WatchCreateRequest(filters=[1]), len(text))


def test_nesting_is_limited():
    text = '{"success":[{"request_txn":' * 160 + "{}" + "}]}" * 160
    with pytest.raises(GoJsonError):
        parse(pb.TxnRequest, text)
