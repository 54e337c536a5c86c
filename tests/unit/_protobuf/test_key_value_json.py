"""Compares the encoder that is written by hand with the general one."""

from hypothesis import given
from hypothesis import strategies as st

from vard_http._protobuf.jsonpb import encoded_to_json, to_json
from vard_http._protobuf.key_value_json import key_value_to_json
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import decode, encode

NUMBERS = st.sampled_from([0, 1, 127, 128, 20_000]) | st.integers(-(1 << 63), (1 << 63) - 1)
BYTES = st.binary(max_size=4) | st.binary(min_size=128, max_size=130)
KEY_VALUES = st.builds(KeyValue, BYTES, NUMBERS, NUMBERS, NUMBERS, BYTES, st.just(0) | NUMBERS)


@given(KEY_VALUES)
def test_every_key_value_has_the_same_json(kv):
    assert encoded_to_json(KeyValue, encode(kv)) == to_json(kv)


@given(st.binary(min_size=1, max_size=3), st.data())
def test_a_usual_put_is_converted_and_its_damaged_forms_are_converted_rightly_or_not(value, data):
    encoded = bytearray(encode(KeyValue(b"k", 200, 300, 2, value)))
    assert key_value_to_json(bytes(encoded))
    at = data.draw(st.integers(0, len(encoded) - 1))
    encoded[at : at + data.draw(st.integers(0, 9))] = data.draw(st.binary(max_size=2))
    if text := key_value_to_json(bytes(encoded)):
        assert text == to_json(decode(KeyValue, bytes(encoded)))
