"""Decodes the pages of a long range with msgspec, which takes a third of the client's own time."""

from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final

import msgspec

from vard_http.client import Response
from vard_http.client.requests import Call
from vard_http.client.v3.keys import Page
from vard_http.client.v3.messages import KeyValue


class _Header(msgspec.Struct):
    revision: int


class _KeyValue(msgspec.Struct, gc=False):
    key: bytes
    mod_revision: int
    create_revision: int = 0
    value: bytes = b""
    lease: int = 0


class _RangeResponse(msgspec.Struct):
    header: _Header
    kvs: list[_KeyValue] = []
    more: bool = False


_DECODER: Final = msgspec.json.Decoder(_RangeResponse, strict=False)  # Integers come as strings.


def with_fast_decoding(call: Call[Page]) -> Call[Page]:
    """Returns the same call. Its own reader still explains every response that is not a page."""

    def read(response: Response) -> Page:
        if response.status == HTTPStatus.OK:
            with suppress(msgspec.DecodeError):
                return _page_of(_DECODER.decode(response.body))
        return call.read(response)

    return replace(call, read=read)


def _page_of(response: _RangeResponse) -> Page:
    kvs = [
        KeyValue(kv.key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
        for kv in response.kvs
    ]
    return Page.of(kvs, response.header.revision, more=response.more)
