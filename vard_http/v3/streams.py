"""Streams of requests: keepalives and watches."""

import asyncio
import functools
import random
from collections.abc import Sequence

import structlog

from vard_http.etcdpb import messages
from vard_http.etcdpb.messages import WatchRequest, WatchResponse
from vard_http.mvcc.errors import INTERNAL, StatusError
from vard_http.mvcc.watches import WatchStream
from vard_http.v3.calls import ALONE, Call
from vard_http.v3.door import Door
from vard_http.v3.host import MORE_THAN_REQUEST, Host, ServiceLimits
from vard_http.v3.metrics import CODE_NAMES

log = structlog.get_logger("v3")


class KeepAlive:
    """A stream of keepalives: each request is answered, in their order."""

    request = messages.LeaseKeepAliveRequest

    def __init__(self, member: Host, door: Door, call: Call) -> None:
        self._member = member
        self._door = door
        self._call = call
        self._waiting = 0
        self._half_closed = False

    def receive(self, request: messages.LeaseKeepAliveRequest) -> None:
        self._waiting += 1
        renewed = functools.partial(self._renewed, request.ID)
        self._door.admit(self._call, request, lambda: self._member.renew(request.ID, renewed))

    def _renewed(self, lease: int, seconds: int | StatusError) -> None:
        if isinstance(seconds, StatusError):
            self._call.end(seconds)
            return
        header = self._member.header()
        self._call.send(messages.LeaseKeepAliveResponse(header=header, ID=lease, TTL=seconds))
        self._waiting -= 1
        self._end_if_done()

    def half_close(self) -> None:
        self._half_closed = True
        self._end_if_done()

    def _end_if_done(self) -> None:
        if self._half_closed and not self._waiting:
            self._call.end()

    def resume(self) -> None:
        """Keepalives are sent however slowly they are read: each answers a request."""

    def close(self) -> None:
        """Nothing is kept for a stream."""


class WatchCall:
    request = WatchRequest

    def __init__(self, member: Host, limits: ServiceLimits, door: Door, call: Call) -> None:
        self._member = member
        self._door = door
        self._call = call
        self._stream = WatchStream(member.hub, self, limits.request_bytes + MORE_THAN_REQUEST)
        # As in etcd, not all streams are told at the same time.
        self._interval = max(0.1, limits.progress_seconds * random.uniform(1, 1.1))
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(self._interval, self._notify)

    def _notify(self) -> None:
        self._timer = self._loop.call_later(self._interval, self._notify)
        self._stream.notify()

    @property
    def busy(self) -> bool:
        return self._call.busy

    def send(self, response: WatchResponse, numbers: Sequence[bytes] = ALONE) -> None:
        """Events come while the log is applied: no connection's failure may end that."""
        try:
            if response.header is not None:
                self._member.fill(response.header)
            self._call.send(response, numbers)
        except Exception:
            log.exception("a watch failed")
            self._loop.call_soon(self._call.end, StatusError(INTERNAL, "internal error"))

    def receive(self, request: WatchRequest) -> None:
        create = request.create_request
        if create is None:
            self._receive(request)
        else:
            self._door.judge(self._call, create, lambda refusal: self._receive(request, refusal))

    def _receive(self, request: WatchRequest, refusal: StatusError | None = None) -> None:
        if refusal is None:
            self._stream.receive(request)
            self._member.catch_up()
        elif not self._call.over:
            reason = f"rpc error: code = {CODE_NAMES[refusal.code]} desc = {refusal.text}"
            self._stream.refuse(reason)

    def half_close(self) -> None:
        """Watches go on."""

    def resume(self) -> None:
        self._member.catch_up()

    def close(self) -> None:
        self._timer.cancel()
        self._stream.close()
