"""Encodes the responses of a JSON stream, one to a line."""

from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.messages import WatchResponse
from vard_http._protobuf.protobuf import Message, decode, encode

_MAX_SHARED_EVENT_BYTES: Final = 512 << 10


def result_line(response: Message, suffix: bytes) -> bytes:
    """Returns the line for one response. `suffix` has further fields, encoded as protobuf."""
    end = b"}"
    if (
        type(response) is WatchResponse
        and 0 < sum(map(len, response.events)) <= _MAX_SHARED_EVENT_BYTES
    ):
        # The events are the last field, and the header always precedes them.
        end = b"," + _events_json(*response.events).removeprefix(b"{")
        response = replace(response, events=())
    if suffix:
        response = decode(type(response), encode(response) + suffix)
    return b'{"result":%b%b}\n' % (to_json(response).removesuffix(b"}"), end)


@lru_cache(maxsize=1)
def _events_json(*events: bytes) -> bytes:
    """Encodes events once for all the watchers that get them in a row."""
    return to_json(WatchResponse(events=events))
