"""What is done for a request of keys: may they, and the outcome as an answer."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import msgspec

from vard_http.config.identity import format_id
from vard_http.net import BrokenBody
from vard_http.net.responses import SuccessResponse, header_block
from vard_http.replica import REQUEST_BUCKETS_SECONDS, Histogram, ReplicaError, await_callback
from vard_http.v2.api import keys as keyspace
from vard_http.v2.api.authorizer import Credentials, KeysAuthorizer
from vard_http.v2.api.backend import Backend, Outcome
from vard_http.v2.api.keys import Get, KeysRequest, Operation, Watch, Write, parse_operation
from vard_http.v2.api.request import JSON, Request, Response
from vard_http.v2.store import Event, Listing, StoreError, errors

Respond = Callable[[Response], None]
StartWatch = Callable[[Watch], None]

RENDER_SLICE_SECONDS: Final = 0.01
"""So long a directory is rendered before others have their turn."""

_TOO_MANY_WATCHERS: Final = b"etcdserver: too many watchers"
_UNAUTHORIZED: Final = b"Insufficient credentials"


class ClientLimits(msgspec.Struct, frozen=True):
    """The largest form in bytes; how many connections and waiting watches there may be (0: any)."""

    form_bytes: int = keyspace.MAX_FORM_BYTES
    connections: int = 0
    watchers: int = 0


class KeysService:
    def __init__(self, backend: Backend, limits: ClientLimits) -> None:
        self.backend = backend
        self.limits = limits
        self.authorizer = KeysAuthorizer(backend.accounts)
        self.received = defaultdict[bytes, int](int)
        """For /metrics, without watches, by etcd's name for the method: QGET is a quorum GET."""
        self.failed = defaultdict[tuple[bytes, int], int](int)
        self.durations = defaultdict[bytes, Histogram](partial(Histogram, REQUEST_BUCKETS_SECONDS))
        self.cluster_id = (b"X-Etcd-Cluster-Id", format_id(backend.cluster_id).encode())
        self._error_headers = header_block(((b"Content-Type", JSON), self.cluster_id))
        self._success_headers_template = (
            self._error_headers.replace(b"%", b"%%")
            + b"X-Etcd-Index: %d\r\nX-Raft-Index: %d\r\nX-Raft-Term: %d\r\n"
        )

    def handle_keys(
        self,
        asked: KeysRequest,
        body: bytes | BrokenBody,
        credentials: Credentials,
        respond: Respond,
        watch: StartWatch,
    ) -> None:
        """Carry out a request of /v2/keys.

        Either `respond` or, for the caller who has the connection, `watch` is called once, at once
        or later.
        """
        try:
            # Rights come after the form, as in etcd: its `recursive` widens what is asked for, and
            # what is wrong with it is told with 400 to whoever may do nothing, too.
            operation = asked.read or parse_operation(
                asked, body, time.time_ns(), self.limits.form_bytes
            )
            if self.backend.accounts.enabled:
                self._authorize_and_execute(asked, operation, credentials, respond, watch)
            else:
                self._execute(asked.method, operation, credentials.address, respond, watch)
        except StoreError as error:
            respond(self.error_response(error))

    def _authorize_and_execute(
        self,
        asked: KeysRequest,
        operation: Operation,
        credentials: Credentials,
        respond: Respond,
        watch: StartWatch,
    ) -> None:
        def decided(allowed: bool) -> None:
            if allowed:
                by = self.authorizer.author(credentials) if type(operation) is Write else ""
                self._execute(asked.method, operation, by, respond, watch)
            else:
                respond(self.error_response(StoreError(errors.UNAUTHORIZED, _UNAUTHORIZED, 0)))

        key, recursive = asked.path.removeprefix(keyspace.PREFIX), operation.recursive
        self.authorizer.authorize(
            asked.method, key, recursive=recursive, credentials=credentials, on_decision=decided
        )

    async def handle_keys_async(self, request: Request) -> Response | Watch:
        """`keys` for who can wait; a watch that would be allowed is given back."""
        content_type = request.headers.get(b"content-type", b"")
        asked = keyspace.parse_keys_head(request.method, request.path, request.query, content_type)
        decided: Response | Watch = await await_callback(
            lambda decide: self.handle_keys(
                asked, request.body, request.credentials, decide, decide
            )
        )
        return decided

    def _execute(
        self, method: bytes, operation: Operation, by: str, respond: Respond, watch: StartWatch
    ) -> None:
        """Carry out what is allowed; `by` is who asks, for the history."""
        backend, begun = self.backend, time.perf_counter()
        if type(operation) is Get:
            if operation.quorum:
                if not operation.waits:
                    self.received[b"QGET"] += 1
                backend.confirm(partial(self._get, operation, b"QGET", begun, respond))
            else:
                self.received[method] += 1
                self._get(operation, method, begun, respond, None)
        elif type(operation) is Write:
            self.received[method] += 1
            done = partial(self._respond_with_outcome, method, begun, respond, operation.brief)
            backend.do(operation.command, done, by)
        elif 0 < self.limits.watchers <= backend.store.watchers:
            respond(
                self.watch_error_response(StoreError(errors.RAFT_INTERNAL, _TOO_MANY_WATCHERS, 0))
            )
        else:
            watch(operation)

    def _get(
        self, get: Get, counted: bytes, begun: float, respond: Respond, error: ReplicaError | None
    ) -> None:
        """Answer a read, unless it could not be confirmed."""
        try:
            found = error or self.backend.get(
                get.path, get.recursive, get.sorted, now=time.time_ns()
            )
        except StoreError as refusal:
            self._respond_with_outcome(counted, begun, respond, False, refusal)
            return
        if type(found) is Listing:
            # If it is long, others have the event loop in between.
            body = bytearray()
            end = partial(self._respond_with_outcome, counted, begun, respond, False, found, body)
            if not self._render(found.render_in_slices(body), end):
                self.backend.hold()
        else:
            self._respond_with_outcome(counted, begun, respond, False, found)

    def _respond_with_outcome(
        self,
        counted: bytes,
        begun: float,
        respond: Respond,
        brief: bool,
        outcome: Outcome,
        listing: bytearray | None = None,
    ) -> None:
        """Tell what came of a request that is counted as `counted` since `begun`."""
        if isinstance(outcome, Event):
            body = listing or (outcome.to_brief_json() if brief else outcome.to_json())
            self.durations[counted].observe(time.perf_counter() - begun)
            headers = self.success_headers(outcome.index)
            respond(SuccessResponse(201 if outcome.is_new else 200, headers, body))
        else:
            answer = self.error_response(outcome)
            self.failed[counted, answer.status] += 1
            respond(answer)

    def _render(self, slices: Iterator[None], end: Callable[[], None]) -> bool:
        """Go on, and call `end`; False if the event loop has to come back for more."""
        until = time.monotonic() + RENDER_SLICE_SECONDS
        for _ in slices:
            if time.monotonic() > until:
                asyncio.get_running_loop().call_soon(self._render, slices, end)
                return False
        end()
        return True

    def success_headers(self, index: int) -> bytes:
        """The headers of every success on /v2/keys (contract 3)."""
        commit, term = self.backend.raft_position()
        return self._success_headers_template % (index, commit, term)

    def watch_error_response(self, error: StoreError) -> Response:
        """The answer to a watch that cannot be; of watches only failures are counted."""
        self.failed[b"GET", error.status] += 1
        return self.error_response(error)

    def error_response(self, error: StoreError | ReplicaError) -> Response:
        """An error of the key space, or no answer of the cluster's, as a response."""
        if isinstance(error, ReplicaError):
            error = StoreError(errors.RAFT_INTERNAL, error.cause, 0)
        headers = b"%bX-Etcd-Index: %d\r\n" % (self._error_headers, error.index)
        return Response(error.status, headers, error.to_json())
