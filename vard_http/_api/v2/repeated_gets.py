"""Answers a GET of a file that differs only in its key from an earlier GET of its connection.

The aiohttp application sees every other request to a client port, but not this one. It has served
the earlier GET, so the rest of the head is known to meet all rules. It still serves these:

- every GET while either API has authentication;
- a directory, a missing key, a large value, and a key that needs decoding or cleaning;
- each GET that the accounting samples, which at up to 100 GETs a second is every one.

A repeated GET is not charged to its client's time slice, because queueing it would take as long as
answering it.
"""

import re
from typing import Final

from vard_http._api.common.accounting.sampling import LARGE_BYTES
from vard_http._api.v2.execution import KeysService
from vard_http._api.v2.keys import Get, KeysRequest
from vard_http._api.v2.rendered_files import MAX_BODY_BYTES, MAX_FILES
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._listener import Cors, DateClock, Head
from vard_http._listener.render import render_success
from vard_http._listener.responses import SuccessResponse
from vard_http._statemachine.v2 import Event, Node
from vard_http._statemachine.v2.event import GET
from vard_http._util import clocks

_PLAIN_GET: Final = re.compile(rb"GET /v2/keys(/[^\0- \x7f%?]{1,1000}+)")
"""Matches a key that needs no decoding. One that needs cleaning is not in the store."""

_MAX_VALUE_BYTES: Final = LARGE_BYTES // 8
"""A byte may take six in JSON, and the accounting wants to see every large response."""


class RepeatedGets:
    """Implements the listener's `Repeater` for one port, on the member's own store.

    A whole response is reused until its headers change, which is with the next write or second.
    """

    def __init__(self, service: KeysService, cors: Cors, clock: DateClock) -> None:
        self._service = service
        self._store = service.backend.store
        self._v3 = service.authorizer.v3
        self._sampler = service.meter.samplers[b"GET"]
        self._cors = cors.header_lines(b"")  # A head with an Origin is never cached.
        self._clock = clock
        self._headers = self._date = b""
        self._responses: dict[bytes, bytes] = {}
        """Maps whole requests to their responses, which all have those headers and that date."""

    def repeatable_end(self, head: Head, route: object) -> bytes | None:
        if type(route) is not KeysRequest or not head.is_simple:
            return None
        read = route.read
        if type(read) is not Get or read.quorum or read.recursive or read.sorted:
            return None
        return b"%b HTTP/1.1\r\n%b" % (route.query and b"?" + route.query, head.fields.block)

    def answer(self, data: bytes, end: bytes) -> bytes | None:
        v3 = self._v3
        if self._sampler.countdown == 1 or (v3 is not None and v3.store.auth.enabled):
            return None
        started = clocks.monotonic()
        service = self._service
        headers = service.success_headers(self._store.index)
        date = self._clock.date()
        if headers is not self._headers or date is not self._date:
            self._responses.clear()
            self._headers = headers
            self._date = date
        response = self._responses.get(data) or self._render(data, end)
        if response is not None:
            service.count_repeated_get(clocks.monotonic() - started)
        return response

    def _render(self, data: bytes, end: bytes) -> bytes | None:
        store = self._store
        start = _PLAIN_GET.match(data)
        if start is None or start.end() + len(end) != len(data) or store.peek_auth_enabled():
            return None
        path = KEYS_PREFIX + start[1]
        node = store.peek(path)
        if type(node) is not Node or len(node.value or b"") > _MAX_VALUE_BYTES:
            return None
        read = Event(GET, path, store.index, node, None, clocks.time_ns())
        body = self._service.files.body_of(read)
        response = render_success(SuccessResponse(200, self._headers, body), self._cors, self._date)
        # The field `ttl` changes at its own time within a second.
        if not node.expires and len(body) <= MAX_BODY_BYTES and len(self._responses) < MAX_FILES:
            self._responses[data] = response
        return response
