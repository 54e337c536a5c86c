"""Converts gRPC's and the JSON gateway's responses to the model's dictionaries."""

import functools
from base64 import b64decode

from msgspec import Struct, convert
from msgspec.structs import asdict, astuple

from tests.simulated.simulator.model.state import KeyValue, response
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode

_KEY_VALUES = ("kv", "kvs", "prev_kv", "prev_kvs")


@functools.lru_cache(2000)
def key_value(encoded):
    return KeyValue(*astuple(decode(pb.KeyValue, encoded)))


def from_message(value, name=""):
    if isinstance(value, list | tuple):
        return [from_message(each, name) for each in value]
    if isinstance(value, Struct):
        fields = asdict(value).items()
        return _without_header({each: from_message(item, each) for each, item in fields if item})
    return key_value(value) if name in _KEY_VALUES else value


def from_json(value, name=""):
    """Knows the KV and Lease services, in which every string is bytes or a number."""
    if isinstance(value, list):
        return [from_json(each, name) for each in value]
    if isinstance(value, dict):
        fields = {each: from_json(item, each) for each, item in value.items()}
        return KeyValue(**fields) if name in _KEY_VALUES else _without_header(fields)
    return b64decode(value) if name in ("key", "keys", "value") else int(value)


def watch_response_from_json(fields):
    def event(each):
        kvs = {name: from_json(each[name], name) for name in ("kv", "prev_kv") if name in each}
        encoded = {name: encode(pb.KeyValue(*kv)) for name, kv in kvs.items()}
        return encode(pb.Event(pb.EventType[each.get("type", "PUT")], **encoded))

    events = [event(each) for each in fields.pop("events", ())]
    return convert(fields | {"events": events}, pb.WatchResponse, strict=False)


def _without_header(fields):
    if "header" in fields:
        fields |= response(revision=fields.pop("header").get("revision"))
    return fields
