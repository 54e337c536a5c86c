"""The Watch service (v3 contract 2.3).

It connects each call to a `mvcc.watch.watch_stream.WatchStream`, which manages the watchers and
their events. It adds what needs a server: authorization, response headers and the progress timer.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from vard_http._api.common.open_watches import OpenWatches
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.rpc.calls import NO_SUFFIXES, Call
from vard_http._api.v3.rpc.grpc_call import GrpcCall
from vard_http._api.v3.rpc.grpc_series import Series
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._api.v3.rpc.metrics import CODE_NAMES
from vard_http._api.v3.services.declaration import Allow, OnStandby, Rpc, RpcService, Shape
from vard_http._api.v3.services.limits import GRPC_OVERHEAD_BYTES, ServiceLimits
from vard_http._listener.addresses import host_of
from vard_http._listener.fairness.shares import Budget, Shares
from vard_http._protobuf.messages import WatchRequest, WatchResponse
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.auth.permissions import RangeAccess, UserPermissions
from vard_http._statemachine.mvcc.errors import COMPACTED, DENIED, INTERNAL, Status, StatusError
from vard_http._statemachine.mvcc.reads.pending import PendingResponse
from vard_http._statemachine.mvcc.watch.watch_stream import WatchStream
from vard_http._statemachine.mvcc.watch.watcher import SharedResponses
from vard_http._statemachine.protection import Identity
from vard_http._util.logger import Logger
from vard_http._util.randomness import rng

log = Logger("v3")

_MIN_PROGRESS_INTERVAL_SECONDS: Final = 0.1

_MAX_PROGRESS_JITTER: Final = 1.1
"""As in etcd, each stream's interval is up to 10% longer, so that notifications are spread out."""

_MAX_UNREAD_REQUESTS: Final = 4096
"""A stream takes this many requests while its client does not read, because each has a response."""

_MAX_SHARED_RESPONSE_BYTES: Final = 64 << 10


class _SharedEncoder:
    """Encodes a response once for all the streams to which the hub sends it in a row."""

    def __init__(self) -> None:
        self._response = WatchResponse()
        self._encoded = b""

    def encode(self, response: WatchResponse) -> bytes:
        """Returns the encoding of `response`, which must not be changed afterwards."""
        if response == self._response:
            return self._encoded
        encoded = encode(response)
        if len(encoded) <= _MAX_SHARED_RESPONSE_BYTES:
            self._response = response
            self._encoded = encoded
        return encoded


class _ClientShare(NamedTuple):
    """Counts the memory of a stream's watchers toward its client's share.

    A JSON client's `peer` has no port, so all its streams count as one connection.
    """

    shares: Shares
    peer: str

    def take(self, size: int) -> bool:
        return self.shares.take(host_of(self.peer), size, self.peer)

    def give_back(self, size: int) -> None:
        self.shares.give_back(host_of(self.peer), size, self.peer)


def _cancel_reason(status: Status) -> str:
    """Returns Go's rendering of a status, with which etcd cancels a watch that is not allowed."""
    return f"rpc error: code = {CODE_NAMES[status.code]} desc = {status.text}"


class WatchService(RpcService):
    name = "etcdserverpb.Watch"

    def __init__(self, member: V3Backend, authorizer: Authorizer, limits: ServiceLimits) -> None:
        self._backend = member
        self._authorizer = authorizer
        self._limits = limits
        self._encoder = _SharedEncoder()
        self._shares = Shares(Budget.V3_WATCHES, limits.watch_bytes, member.shares)
        self._open = OpenWatches(member.protection.v3_rights)
        member.protection.observe(self._open.recheck)

    @Rpc(
        "Watch",
        WatchRequest,
        "watch",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
        shape=Shape.STREAM_HANDLER,
        may_wait_forever=True,
    )
    def watch(self, call: Call) -> WatchCall:
        """Opens a watch stream for `call`."""
        share = _ClientShare(self._shares, call.peer)
        return WatchCall(
            self._backend, self._authorizer, self._limits, self._encoder, self._open, call, share
        )


class WatchCall:
    """Acts as the `StreamHandler` of one Watch call, and as the `WatchClient` of its stream."""

    request_type = WatchRequest

    def __init__(
        self,
        member: V3Backend,
        authorizer: Authorizer,
        limits: ServiceLimits,
        encoder: _SharedEncoder,
        open_watches: OpenWatches[Identity, UserPermissions],
        call: Call,
        share: _ClientShare | None = None,
    ) -> None:
        self._backend = member
        self._authorizer = authorizer
        self._encoder = encoder
        self._open = open_watches
        self._client: Identity | None = None
        """The stream is registered in `_open` under this client, once it has had a watch."""
        self.call = call
        self.joins_responses = isinstance(call, GrpcCall) and not call.is_compressed
        self._closed = False
        self._progress_due = False
        self._unread_requests = 0
        self._authorizing = 0
        """Counts the create requests that wait for the member to catch up before a rejection."""
        self._stream = WatchStream(
            member.hub, self, limits.request_bytes + GRPC_OVERHEAD_BYTES, limits.watch_bytes, share
        )
        interval = limits.progress_seconds * rng.uniform(1, _MAX_PROGRESS_JITTER)
        self._progress_seconds = max(_MIN_PROGRESS_INTERVAL_SECONDS, interval)
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(self._progress_seconds, self._notify_progress)

    def _notify_progress(self) -> None:
        self._timer = self._loop.call_later(self._progress_seconds, self._notify_progress)
        self._progress_due = self.call.busy
        if not self._progress_due:
            self._stream.notify()

    def _apply_backpressure(self) -> None:
        is_behind = self._unread_requests >= _MAX_UNREAD_REQUESTS
        self.call.pause_requests(is_behind or self._authorizing > 0)

    # The transport calls these methods.

    def receive(self, request: WatchRequest) -> None:
        self._unread_requests = self._unread_requests + 1 if self.call.busy else 0
        create = request.create_request
        if create is None:
            self._execute(request, None)  # Cancel and progress requests need no permission.
        elif create.start_revision < 0 and self._backend.claim.rejects_negative_watch_revision:
            self._stream.reject(COMPACTED.text)
        else:
            self._authorizing += 1
            self._authorizer.check(self.call, create, partial(self._decided, request))
        self._apply_backpressure()

    def _decided(self, request: WatchRequest, rejection: StatusError | None) -> None:
        self._authorizing -= 1
        if rejection is None and not self._closed:
            self._register(self._authorizer.identity(self.call))
        self._execute(request, rejection)
        self._apply_backpressure()

    def _execute(self, request: WatchRequest, rejection: StatusError | None) -> None:
        if self._closed:
            # The call closed during the permission check. A new watcher would never be removed.
            return
        if rejection is None:
            self._stream.receive(request)
            self._backend.catch_up()
        else:
            self._stream.reject(_cancel_reason(rejection.status))

    def _register(self, client: Identity | None) -> None:
        if client != self._client:
            if self._client is not None:
                self._open.remove(self._client, self._cancel_forbidden)
            if client is not None:
                self._open.add(client, self._cancel_forbidden)
            self._client = client

    def _cancel_forbidden(self, permissions: UserPermissions) -> None:
        self._stream.cancel_unless(
            lambda keys: permissions.allows(RangeAccess(False, keys.key, keys.range_end)),
            _cancel_reason(DENIED),
        )

    def half_close(self) -> None:
        """Does nothing, because watches continue after the client's last request."""

    def resume(self) -> None:
        if self._closed:
            return
        self._stream.resume()
        self._unread_requests = 0
        self._apply_backpressure()
        if self._progress_due:
            self._progress_due = False
            self._stream.notify()
        self._backend.catch_up()

    def close(self) -> None:
        self._closed = True
        self._timer.cancel()
        self._register(None)
        self._stream.close()
        del self._stream  # It refers back to this call.

    # The WatchStream calls these methods.

    @property
    def busy(self) -> bool:
        return self.call.busy

    def accepts(self, size: int) -> bool:
        return self.call.can_send(size)

    def send_pending(self, response: PendingResponse) -> None:
        response.open()
        self._backend.fill_header(response.message)
        try:
            slices = self._backend.slices.for_client(host_of(self.call.peer))
            self.call.send_large(LargeResponse(response, slices))
        except StatusError as error:
            self.call.end(error)

    def send(self, response: WatchResponse, watch_ids: Sequence[bytes] = NO_SUFFIXES) -> None:
        """Sends `response` once for each encoded watch id.

        This runs while the log is being applied, which a broken connection must not interrupt.
        """
        try:
            self._backend.fill_header(response)
            self.call.send(response, watch_ids, self._encoder.encode(response))
        except Exception:
            self._fail_soon()

    def send_joined(self, responses: SharedResponses, watch_ids: tuple[bytes, ...]) -> None:
        """Works like `send` for each of the responses, but in one write."""
        assert isinstance(self.call, GrpcCall)
        try:
            if not isinstance(responses.encoded, Series):
                messages = responses.messages()
                for message in messages:
                    self._backend.fill_header(message)
                responses.encoded = Series(messages)
            self.call.send_series(responses.encoded, watch_ids)
        except Exception:
            self._fail_soon()

    def _fail_soon(self) -> None:
        log.exception("a watch failed")
        self._loop.call_soon(self.call.end, StatusError(INTERNAL, "internal error"))
