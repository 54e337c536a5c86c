"""Serves one LeaseKeepAlive stream (v3 contract 5).

Renewals run concurrently, but their responses leave in request order. The stream stops reading
requests while too many renewals are in progress or the client is not reading its responses.
"""

from collections import deque
from functools import partial
from typing import Final

import msgspec

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.leases.lease_forwarding import LeaseForwarder
from vard_http._api.v3.leases.lessor import LeaseQuery
from vard_http._api.v3.rpc.calls import Call
from vard_http._listener.addresses import host_of
from vard_http._protobuf.messages import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from vard_http._statemachine.mvcc.errors import StatusError

MAX_RENEWALS_PER_STREAM: Final = 4096
"""A stream has at most this many renewals in progress.

A client renews all its leases on one stream, so this is also how many it gets per quorum round.
"""


class _Renewal(msgspec.Struct):
    """Tracks one request. Once known, `outcome` is the TTL in seconds or an error."""

    lease: int
    outcome: int | StatusError | None = None


class KeepAliveStream:
    """Implements `StreamHandler` for LeaseKeepAlive.

    No renewal starts after one that has failed or is still being authorized, so a rejected client
    costs little.
    """

    request_type = LeaseKeepAliveRequest

    def __init__(
        self, member: V3Backend, forwarder: LeaseForwarder, authorizer: Authorizer, call: Call
    ) -> None:
        self._backend = member
        self._forwarder = forwarder
        self._authorizer = authorizer
        self._call = call
        self._address = host_of(call.peer)
        self._is_withdrawn = partial(member.is_withdrawn, call)
        self._not_started: deque[LeaseKeepAliveRequest] = deque()
        """The transport had already read these requests when it was paused."""
        self._in_progress: deque[_Renewal] = deque()
        self._authorizing = False
        self._failed = False
        self._half_closed = False
        self._advancing = False

    def receive(self, request: LeaseKeepAliveRequest) -> None:
        if self._not_started or not self._may_start():
            self._not_started.append(request)
            self._advance()
        else:
            self._start(request)

    def half_close(self) -> None:
        self._half_closed = True
        self._advance()

    def resume(self) -> None:
        self._advance()

    def close(self) -> None:
        self._not_started.clear()
        self._in_progress.clear()

    def _advance(self) -> None:
        """Sends the responses that are next in order, and starts as many renewals as allowed."""
        if self._advancing:
            return  # A renewal has finished synchronously, and the running loop will find it.
        self._advancing = True
        call = self._call
        in_progress = self._in_progress
        try:
            while not call.closed:
                outcome = in_progress[0].outcome if in_progress else None
                if outcome is not None and not call.busy:
                    self._respond(in_progress.popleft().lease, outcome)
                elif self._not_started and self._may_start():
                    self._start(self._not_started.popleft())
                elif self._half_closed and not (in_progress or self._not_started):
                    call.end()
                else:
                    call.pause_requests(bool(self._not_started))
                    break
        finally:
            self._advancing = False

    def _may_start(self) -> bool:
        blocked = self._authorizing or self._failed or self._call.busy
        return not blocked and len(self._in_progress) < MAX_RENEWALS_PER_STREAM

    def _start(self, request: LeaseKeepAliveRequest) -> None:
        renewal = _Renewal(request.ID)
        self._in_progress.append(renewal)
        if self._authorizer.rejection(self._call, request) is None:
            self._submit(renewal)
        else:
            self._authorizing = True
            self._authorizer.check(self._call, request, partial(self._authorized, renewal))

    def _authorized(self, renewal: _Renewal, rejection: StatusError | None) -> None:
        self._authorizing = False
        if rejection is not None:
            self._finished(renewal, rejection)
            return
        self._submit(renewal)
        self._advance()

    def _submit(self, renewal: _Renewal) -> None:
        user = self._call.trace.user.encode("utf-8", "surrogateescape")
        query = LeaseQuery(renewal.lease, renew=True, user=user)
        done = partial(self._finished, renewal)
        self._forwarder.submit(query, done, self._address, self._is_withdrawn)

    def _finished(self, renewal: _Renewal, outcome: int | StatusError) -> None:
        renewal.outcome = outcome
        if isinstance(outcome, StatusError):
            self._failed = True
        self._advance()

    def _respond(self, lease: int, outcome: int | StatusError) -> None:
        if isinstance(outcome, StatusError):
            self._call.end(outcome)
        else:
            header = self._backend.header()
            self._call.send(LeaseKeepAliveResponse(header=header, ID=lease, TTL=outcome))
