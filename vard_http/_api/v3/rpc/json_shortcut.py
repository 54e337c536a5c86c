"""Serves the JSON gateway's plain Puts and Ranges through callbacks, which cost less than a task.

The responses and metrics are those of `json_gateway.handle_request`, which serves all others.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from vard_http._api.common.request import Request
from vard_http._api.common.route_table import Respond
from vard_http._api.v3.rpc.calls import LocalCall, Unary, status_of
from vard_http._api.v3.rpc.grpc_wire import OK_CODE
from vard_http._api.v3.rpc.json_errors import method_error
from vard_http._api.v3.rpc.json_gateway import (
    SUCCESS_HEADERS,
    charge_abandoned,
    metadata_of,
    streamed_response,
)
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._api.v3.rpc.metrics import CallCounters
from vard_http._config.claim import Claim
from vard_http._listener.memory import MemoryBudget
from vard_http._listener.responses import Response, SuccessResponse
from vard_http._protobuf import plain_json
from vard_http._protobuf.jsonpb import to_json
from vard_http._statemachine.mvcc.errors import CANCELED, StatusError
from vard_http._util import clocks

SHORTCUT_PATHS: Final = ("kv/put", "kv/range")
"""These methods are frequent, set no `on_close`, and have requests that do not grow when parsed."""


@dataclass
class JsonShortcut:
    method: Unary
    counters: CallCounters
    memory: MemoryBudget
    claim: Claim
    is_allowed: Callable[[Request], bool]

    def __post_init__(self) -> None:
        self._headers: Mapping[bytes, bytes] = {}
        self._metadata: Mapping[bytes, bytes] = {}
        """That of `_headers`, which all requests with the same cached head share."""

    def start(self, request: Request, respond: Respond) -> Callable[[], object] | None:
        """Implements `route_table.Shortcut`."""
        body = request.body
        if (
            len(body) > plain_json.MAX_CHARACTERS
            or b"grpc-timeout" in request.headers
            or not self.is_allowed(request)
        ):
            return None
        # Decoding Latin-1 cannot fail, and a plain request is ASCII.
        parsed = plain_json.parse(self.method.request_type, body.decode("latin-1"))
        if parsed is None:
            return None
        message, _ = parsed
        if request.headers is not self._headers:
            self._headers = request.headers
            self._metadata = metadata_of(request.headers)
        call = LocalCall(self._metadata, request.address or "unix")
        self.counters.record_start(call.metadata)
        trace = call.trace
        trace.started_at = trace.received_at
        trace.request = message
        trace.departure = request.departure
        trace.request_bytes = len(body)
        trace.certificate_names = request.peer_names
        call.response.add_done_callback(partial(self._finish, call, respond))
        try:
            self.method.handle(call, message)
        except Exception as error:
            call.end(status_of(error))
        return call.response.cancel

    def _finish(self, call: LocalCall, respond: Respond, outcome: asyncio.Future[Any]) -> None:
        if outcome.cancelled():
            self._record_failure(call, CANCELED)
        elif isinstance(error := outcome.exception(), StatusError):
            self._record_failure(call, error.code)
            respond(method_error(self.claim, error))
        else:
            respond(self._success(call, outcome.result()))

    def _success(self, call: LocalCall, message: Any) -> Response:
        call.trace.responded_at = clocks.monotonic()
        if isinstance(message, LargeResponse):
            return streamed_response(call, message, self.memory, self.counters)
        body = to_json(message)
        call.trace.response_bytes = len(body)
        self.counters.record_end(call, OK_CODE)
        return SuccessResponse(200, SUCCESS_HEADERS, body)

    def _record_failure(self, call: LocalCall, code: int) -> None:
        self.counters.record_end(call, code)
        charge_abandoned(call, self.memory, call.trace.request_bytes)
