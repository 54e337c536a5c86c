"""Wraps every method with the checks for learners and for `hasleader`.

A learner serves only serializable reads, snapshots and its own status (v3 contract 8.1). A call
with the metadata `hasleader: true` is rejected while the member knows no leader, and such a stream
ends if the leader stays missing (v3 contract 1.3).
"""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from vard_http._api.v3.rpc.calls import (
    Call,
    Method,
    Methods,
    OnLearner,
    StreamHandler,
    Streaming,
    Unary,
)
from vard_http._api.v3.services.catalog import RPCS
from vard_http._api.v3.services.declaration import OnStandby
from vard_http._config.claim import DEFAULT_CLAIM, Claim
from vard_http._statemachine.mvcc.errors import NO_LEADER, NOT_FOR_LEARNERS

ACCEPT_STALE: Final = b"vard-accept-stale"
"""A call with this metadata may read from a standby; see `OnStandby`."""

MAX_NO_LEADER_CHECKS: Final = 3
"""A `hasleader` stream ends after this many consecutive checks find no leader.

The checks are one election timeout apart.
"""


def intercept(
    methods: Methods,
    has_leader: Callable[[], bool],
    election_timeout: float,
    is_learner: Callable[[], bool] = lambda: False,
    claim: Claim = DEFAULT_CLAIM,
    is_standby: Callable[[], bool] = lambda: False,
) -> Methods:
    """Returns `methods` with both checks in front of each. `election_timeout` is in seconds."""

    def is_served_by_standby(path: bytes, call: Call) -> bool:
        if not is_standby():
            return False
        rule = RPCS[path.decode().removeprefix("/")].on_standby
        if rule is OnStandby.SERVE_IF_STALE:
            return ACCEPT_STALE in call.metadata
        return rule is OnStandby.SERVE

    def check(path: bytes, call: Call, allowed_on_learner: bool) -> bool:
        """Returns whether the call requires a leader. Raises StatusError to reject it."""
        if not allowed_on_learner and is_learner() and not is_served_by_standby(path, call):
            raise NOT_FOR_LEARNERS.error_with_code(claim.unsupported_code)
        requires_leader = call.metadata.get(b"hasleader") == b"true"
        if requires_leader and not has_leader():
            raise NO_LEADER.error()
        return requires_leader

    def wrap(path: bytes, method: Method) -> Method:
        is_learner_method = method.on_learner is OnLearner.SERVE
        may_be_serializable = method.on_learner is OnLearner.SERVE_IF_SERIALIZABLE
        if isinstance(method, Unary):
            inner_handle = method.handle

            def handle(call: Call, request: Any) -> None:
                if is_learner() or b"hasleader" in call.metadata:
                    check(
                        path,
                        call,
                        is_learner_method or (may_be_serializable and request.serializable),
                    )
                inner_handle(call, request)

            return method._replace(handle=handle)

        def open_stream(call: Call) -> StreamHandler:
            requires_leader = check(path, call, is_learner_method)
            handler = method.open(call)
            if requires_leader:
                return _LeaderRequiredStream(call, handler, has_leader, election_timeout)
            return handler

        return Streaming(open_stream)

    return {path: wrap(path, method) for path, method in methods.items()}


class _LeaderRequiredStream:
    """Wraps a `StreamHandler`, and ends its call when the member has had no leader for too long."""

    def __init__(
        self, call: Call, handler: StreamHandler, has_leader: Callable[[], bool], interval: float
    ) -> None:
        self.request_type = handler.request_type
        self.receive = handler.receive
        self.half_close = handler.half_close
        self.resume = handler.resume
        self._call = call
        self._handler = handler
        self._has_leader = has_leader
        self._interval = interval
        self._failed_checks = 0
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(interval, self._check_leader)

    def _check_leader(self) -> None:
        self._failed_checks = 0 if self._has_leader() else self._failed_checks + 1
        if self._failed_checks == MAX_NO_LEADER_CHECKS:
            self._call.end(NO_LEADER.error())
        else:
            self._timer = self._loop.call_later(self._interval, self._check_leader)

    def close(self) -> None:
        self._timer.cancel()
        self._handler.close()
