"""Whatever the fast JSON parser accepts, both of Go's parsers read in the same way."""

import random

from vard_http._api.v3.services.catalog import RPCS
from vard_http._protobuf import jsonpb, plain_json, protojson
from vard_http._protobuf.messages import Compare, PutRequest
from vard_http._protobuf.protobuf import fields

NUMBERS = [0, 7, -1, "01", "1.0", "1e2", 2**53 + 1, 9 * 10**18 - 1, 2**63 - 1, 2**63, 2**64]


def random_value(rng, kind):
    if rng.random() < 0.1:
        kind = rng.choice([bytes, bool, int])
    if kind is bytes:
        letters = "".join(rng.choices("AQz9+/" * 9 + "-_= é", k=rng.randrange(9)))
        return f'"{letters}{"=" * rng.choice([-len(letters) % 4] * 6 + [0, 1, 2])}"'
    if kind is bool:
        return rng.choice(["true", "false", "null", '"true"'])
    return rng.choice(["{}", '"{}"']).format(rng.choice(NUMBERS))


def random_text(rng, message):
    members = [
        f'"{field.name}":{rng.choice(["", " "])}{random_value(rng, field.kind)}'
        for field in fields(message)
        for _ in range(rng.choice([0] * 8 + [1] * 5 + [2]))
    ]
    separator = rng.choice([",", ", ", ",\n", ""])
    return "{" + separator.join(members) + rng.choice(["}", " }", "}x", "}{}", ",}", ""])


def test_a_plain_request_means_the_same_to_all_parsers():
    rng = random.Random(0)
    nonempty = 0
    for message in [Compare, *(rpc.request_type for rpc in RPCS.values())]:
        for _ in range(150 * len(fields(message))):
            text = random_text(rng, message)
            if parsed := plain_json.parse(message, text):
                nonempty += parsed[0] != message()
                assert repr(parsed) == repr(jsonpb.parse(message, text)), text
                assert repr(parsed) == repr(protojson.parse(message, text)), text
    assert nonempty > 300


def test_a_usual_put_is_plain():
    text = '{}{"key": "YQ==", "value": "Yg==", "lease": "7587869753084741127"}'
    put = PutRequest(key=b"a", value=b"b", lease=7587869753084741127)
    assert plain_json.parse(PutRequest, text, 2) == (put, len(text))
