"""Authorizes and executes /v2/keys requests, and turns their outcomes into responses.

This is the v2 hot path, so it uses callbacks and starts no task for a request.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.request import JSON, Credentials, Request, Response
from vard_http._api.v2 import keys as keyspace
from vard_http._api.v2.authorizer import KeysAuthorizer
from vard_http._api.v2.backend import Backend, Outcome
from vard_http._api.v2.keys import Get, KeysRequest, Operation, Watch, Write, parse_operation
from vard_http._api.v2.listings.result import ListingResult, Reader
from vard_http._api.v2.listings.service import ListingService
from vard_http._api.v2.metering import Caller, KeysMeter, MeteredRequest
from vard_http._api.v2.rendered_files import RenderedFiles
from vard_http._api.v2.waiting_reads import WaitingReads
from vard_http._config.identity import format_id
from vard_http._listener import BrokenBody, MemoryBudget
from vard_http._listener.handler import LARGE_WRITE_BYTES
from vard_http._listener.responses import SuccessResponse, header_block
from vard_http._replica import (
    REQUEST_BUCKETS_SECONDS,
    Histogram,
    ReplicaError,
    await_callback,
)
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.protection import Identity
from vard_http._statemachine.v2 import Event, Listing, Node, StoreError, errors
from vard_http._util import clocks

Respond = Callable[[Response], None]
StartWatch = Callable[[Watch], None]

_POSITION_HEADERS: Final = b"X-Etcd-Index: %d\r\nX-Raft-Index: %d\r\nX-Raft-Term: %d\r\n"
_TOO_MANY_WATCHERS: Final = b"etcdserver: too many watchers"
_TIMED_OUT: Final = b"etcdserver: request timed out"


class ClientLimits(msgspec.Struct, frozen=True):
    """Limits the size of a form, and the number of connections and watchers (0: no limit)."""

    form_bytes: int = keyspace.MAX_FORM_BYTES
    connections: int = 0
    watchers: int = 0


class _AwaitingCaller:
    ticket = None
    disconnected = False


def _is_large(node: object) -> bool:
    """Returns whether `node` is a file whose response has to wait for the clients' memory."""
    return type(node) is Node and len(node.value or b"") > LARGE_WRITE_BYTES


class KeysService:
    """Serves /v2/keys on a `Backend`, and counts the requests for /metrics."""

    def __init__(
        self,
        backend: Backend,
        limits: ClientLimits,
        accounting: Accounting,
        memory: MemoryBudget,
        authorizer: KeysAuthorizer,
    ) -> None:
        self.backend = backend
        self.limits = limits
        self.memory = memory
        self.authorizer = authorizer
        self.accounting = accounting
        self.meter = KeysMeter(accounting, self.authorizer)
        self.received = defaultdict[bytes, int](int)
        """Counts requests other than watches by etcd's method name. QGET is a quorum GET."""
        self.failed = defaultdict[tuple[bytes, int], int](int)
        self.durations = defaultdict[bytes, Histogram](partial(Histogram, REQUEST_BUCKETS_SECONDS))
        self.cluster_id = (b"X-Etcd-Cluster-Id", format_id(backend.cluster_id).encode())
        self._error_headers = header_block(((b"Content-Type", JSON), self.cluster_id))
        self._success_template = self._error_headers + _POSITION_HEADERS
        self.files = RenderedFiles()
        self._headers_position: tuple[int, int, int] | None = None
        self._success_headers = b""
        """All reads between two writes have the same headers."""
        self._waiting_reads = WaitingReads(memory)
        self._listings = ListingService(memory, self._waiting_reads)

    def handle_keys(
        self,
        keys_request: KeysRequest,
        body: bytes | BrokenBody,
        credentials: Credentials,
        respond: Respond,
        watch: StartWatch,
        caller: Caller | None = None,
    ) -> None:
        """Executes a /v2/keys request.

        Exactly one callback is called, immediately or later: `respond`, or `watch` for a watch,
        which the caller starts because it owns the connection. But a listing is dropped once
        `caller` has disconnected.
        """
        size = len(body) if type(body) is bytes else 0
        request = MeteredRequest(
            self.meter, keys_request, size, credentials, respond, clocks.monotonic()
        )
        request.caller = caller
        try:
            # As in etcd, the form is parsed before permissions are checked. The check depends on
            # `recursive`, and an invalid form gets a 400 even from an unauthorized client.
            operation = keys_request.read or parse_operation(
                keys_request, body, clocks.time_ns(), self.limits.form_bytes
            )
            v3 = self.authorizer.v3  # Reading its flag first spares most requests a call.
            has_v3_auth = v3 is not None and v3.store.auth.enabled
            if self.backend.accounts.is_enabled() or (
                has_v3_auth and self.authorizer.needs_v3_root()
            ):
                self._authorize_and_execute(keys_request, operation, credentials, request, watch)
            else:
                self._execute(keys_request.method, operation, credentials.address, request, watch)
        except StoreError as error:
            request.respond(self.error_response(error))

    def _authorize_and_execute(
        self,
        keys_request: KeysRequest,
        operation: Operation,
        credentials: Credentials,
        request: MeteredRequest,
        watch: StartWatch,
    ) -> None:
        def on_decision(client: Identity | None) -> None:
            if client is None:
                request.respond(self.unauthorized())
                return
            request.authorized_at = clocks.monotonic()
            if type(operation) is Watch:
                self._execute(keys_request.method, operation.of(client), "", request, watch)
            else:
                is_write = type(operation) is Write
                author = author_of(client.name, credentials.address) if is_write else ""
                self._execute(keys_request.method, operation, author, request, watch)

        key = keys_request.path.removeprefix(keyspace.PREFIX)
        recursive = operation.recursive
        self.authorizer.authorize(
            keys_request.method,
            key,
            recursive=recursive,
            credentials=credentials,
            on_decision=on_decision,
        )

    async def handle_keys_async(self, request: Request) -> Response | Watch:
        """Awaits the result of `handle_keys`: the response, or a watch that is allowed to start."""
        content_type = request.headers.get(b"content-type", b"")
        keys_request = keyspace.parse_keys_head(
            request.method, request.path, request.query, content_type
        )
        caller = _AwaitingCaller()
        try:
            result: Response | Watch = await await_callback(
                lambda resolve: self.handle_keys(
                    keys_request, request.body, request.credentials, resolve, resolve, caller
                )
            )
        finally:
            caller.disconnected = True
        return result

    def _execute(
        self,
        method: bytes,
        operation: Operation,
        author: str,
        request: MeteredRequest,
        watch: StartWatch,
    ) -> None:
        """Executes an authorized operation. `author` identifies the client in the key history."""
        backend = self.backend
        if type(operation) is Get:
            if operation.quorum:
                self.received[b"QGET"] += 1
                backend.read_index(partial(self._get_confirmed, operation, request))
            else:
                self.received[method] += 1
                self._get(operation, method, request, None)
        elif type(operation) is Write:
            self.received[method] += 1
            callback = partial(self._write_applied, method, request, operation.brief)
            backend.propose(operation.command, callback, author)
        elif 0 < self.limits.watchers <= backend.store.watchers:
            request.respond(self.too_many_watchers())
        else:
            watch(operation)

    def _get_confirmed(self, get: Get, request: MeteredRequest, error: ReplicaError | None) -> None:
        """Continues a quorum read. One of a large value waits for its turn and for memory.

        A quorum confirms many reads at once, whose responses would all be built before one is sent.
        """
        memory = self.memory
        is_large = not error and _is_large(self.backend.store.peek(get.path))
        if is_large and not (memory.congested and memory.spares(request.address)):
            self._waiting_reads.add(request, partial(self._get, get, b"QGET", request, None))
        else:
            self._get(get, b"QGET", request, error)

    def _get(
        self,
        get: Get,
        method_label: bytes,
        request: MeteredRequest,
        error: ReplicaError | None,
    ) -> None:
        """Reads a node and responds. `error` is set if the ReadIndex of a quorum read failed."""
        try:
            result = error or self.backend.get(
                get.path, get.recursive, get.sorted, now=clocks.time_ns()
            )
        except StoreError as store_error:
            self._respond_with_outcome(method_label, request, False, store_error)
            return
        if type(result) is Event:
            if _is_large(result.node) and self.memory.delays(request.address):
                self._waiting_reads.add(
                    request, partial(self._get, get, method_label, request, None)
                )
                return
            headers = self.success_headers(result.index)
            response = SuccessResponse(200, headers, self.files.body_of(result))
            request.respond(response, self.durations[method_label])
        elif type(result) is Listing:
            request.listed_at = clocks.monotonic()
            respond = partial(self._respond_with_listing, method_label, result.index)
            retry = partial(self._get, get, method_label, request, None)
            self._listings.serve(result, Reader(request, respond), retry)
        else:
            self._respond_with_outcome(method_label, request, False, result)

    def count_repeated_get(self, seconds: float) -> None:
        """Counts a GET of a file as `handle_keys` would have; see repeated_gets.py."""
        backend = self.backend
        backend.accounts.is_enabled()  # As in etcd, this check counts as a get of the store.
        backend.store.stats.gets_success += 1
        self.received[b"GET"] += 1
        self.meter.count_response(b"GET", self.durations[b"GET"], seconds)

    def _respond_with_listing(
        self, method_label: bytes, index: int, result: ListingResult, reader: Reader
    ) -> None:
        """Sends a listing whose first part is rendered. The rest, if any, follows as a stream."""
        request = reader.request
        headers = self.success_headers(index)
        durations = self.durations[method_label]
        if result.is_short:
            body = result.whole_body()
            result.remove_reader(reader)
            request.respond(SuccessResponse(200, headers, body), durations)
        elif request.is_head:
            result.remove_reader(reader)
            request.respond(Response(200, headers), durations)
        else:
            response = Response(
                200,
                headers,
                lines=result.stream(reader),
                finite=True,
                times_out=True,
                on_begin=reader.set_connection,
            )
            request.begin_stream(response, durations)

    def _write_applied(
        self, method_label: bytes, request: MeteredRequest, brief: bool, outcome: Outcome
    ) -> None:
        """Responds to a write. Responses with large values are built one at a time.

        A short request can have a long response, and many writes are applied at once.
        """
        if (
            type(outcome) is Event
            and not (brief and outcome.node)  # Only the response to a deletion is never brief.
            and (_is_large(outcome.node) or _is_large(outcome.prev))
        ):
            if request.caller is not None and (ticket := request.caller.ticket) is not None:
                ticket.release()  # Its deadline would report an applied write as timed out.
            respond = partial(self._respond_with_outcome, method_label, request, brief, outcome)
            self.memory.when_write_may_respond(respond, request.address)
        else:
            self._respond_with_outcome(method_label, request, brief, outcome)

    def _respond_with_outcome(
        self,
        method_label: bytes,
        request: MeteredRequest,
        brief: bool,
        outcome: Outcome,
    ) -> None:
        """Responds, and records the request under `method_label`."""
        if isinstance(outcome, Event):
            body = outcome.to_brief_json() if brief else outcome.to_json()
            commit, term = self.backend.raft_position()
            headers = self._success_template % (outcome.index, commit, term)
            status = 201 if outcome.prev is None and outcome.is_new else 200
            request.respond(SuccessResponse(status, headers, body), self.durations[method_label])
        else:
            response = self.error_response(outcome)
            self.failed[method_label, response.status] += 1
            request.respond(response)

    def success_headers(self, index: int) -> bytes:
        """Returns the headers of every successful /v2/keys response (v2 contract 3)."""
        commit, term = self.backend.raft_position()
        position = (index, commit, term)
        if position != self._headers_position:
            self._headers_position = position
            self._success_headers = self._success_template % position
        return self._success_headers

    def watch_error_response(self, error: StoreError) -> Response:
        """Returns the response to a rejected watch. Watches are counted only when they fail."""
        self.failed[b"GET", error.status] += 1
        return self.error_response(error)

    def unauthorized(self) -> Response:
        """Returns the response to a client that lacks a permission."""
        cause = self.authorizer.denial.encode()
        return self.error_response(StoreError(errors.UNAUTHORIZED, cause, 0))

    def too_many_watchers(self) -> Response:
        return self.watch_error_response(StoreError(errors.RAFT_INTERNAL, _TOO_MANY_WATCHERS, 0))

    def timeout_response(self) -> Response:
        return self.error_response(StoreError(errors.RAFT_INTERNAL, _TIMED_OUT, 0))

    def error_response(self, error: StoreError | ReplicaError) -> Response:
        """Returns the v2 error response for a store error or a failure of the cluster."""
        if isinstance(error, ReplicaError):
            error = StoreError(errors.RAFT_INTERNAL, error.cause, 0)
        headers = b"%bX-Etcd-Index: %d\r\n" % (self._error_headers, error.index)
        return Response(error.status, headers, error.to_json())
