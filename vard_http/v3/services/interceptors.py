"""What a member may answer at all: whether it has a vote, and a leader (contract 1.3, 8.1).

A learner answers serializable reads and about itself. Calls with `hasleader: true` in their
metadata are refused at once if there is no leader, whatever they ask; streams end when there has
been none at three looks, an election timeout apart.
"""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from vard_http.v3.mvcc.errors import NO_LEADER, NOT_FOR_LEARNERS
from vard_http.v3.rpc.calls import Call, Method, Methods, StreamHandler, Streaming, Unary

MAX_NO_LEADER_CHECKS: Final = 3
"""Looks without a leader that a stream outlasts."""


LEARNER_METHODS: Final = (b"/etcdserverpb.Maintenance/Status", b"/grpc.health.v1.Health/Check")
"""What learners answer besides serializable reads."""


def intercept(
    methods: Methods,
    has_leader: Callable[[], bool],
    election_timeout: float,
    is_learner: Callable[[], bool] = bool,
) -> Methods:
    """The same methods for those who want a leader, and for those who don't; time in seconds."""

    def check(call: Call, learners: bool) -> bool:
        """Whether the call wants a leader. Raises StatusError."""
        if not learners and is_learner():
            raise NOT_FOR_LEARNERS.error()
        wanted = call.metadata.get(b"hasleader") == b"true"
        if wanted and not has_leader():
            raise NO_LEADER.error()
        return wanted

    def guard(path: bytes, method: Method) -> Method:
        for_all = path in LEARNER_METHODS
        if isinstance(method, Unary):
            work = method.handle

            def handle(call: Call, request: Any) -> None:
                if is_learner() or b"hasleader" in call.metadata:
                    check(call, for_all or getattr(request, "serializable", False))
                work(call, request)

            return method._replace(handle=handle)

        def open_stream(call: Call) -> StreamHandler:
            wanted = check(call, for_all)
            receiver = method.open(call)
            return (
                _LeaderRequiredStream(call, receiver, has_leader, election_timeout)
                if wanted
                else receiver
            )

        return Streaming(open_stream)

    return {path: guard(path, method) for path, method in methods.items()}


class _LeaderRequiredStream:
    """A stream that ends when nobody leads; see calls.Receiver."""

    def __init__(
        self, call: Call, receiver: StreamHandler, has_leader: Callable[[], bool], every: float
    ) -> None:
        self.request_type = receiver.request_type
        self.receive = receiver.receive
        self.half_close = receiver.half_close
        self.resume = receiver.resume
        self._call = call
        self._receiver = receiver
        self._has_leader = has_leader
        self._every = every
        self._missed = 0
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(every, self._check_leader)

    def _check_leader(self) -> None:
        self._missed = 0 if self._has_leader() else self._missed + 1
        if self._missed == MAX_NO_LEADER_CHECKS:
            self._call.end(NO_LEADER.error())
        else:
            self._timer = self._loop.call_later(self._every, self._check_leader)

    def close(self) -> None:
        self._timer.cancel()
        self._receiver.close()
