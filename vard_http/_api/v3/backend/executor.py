"""Executes validated requests for all services.

A read is confirmed with the leader (unless it is serializable), authorized, and served from the
local store. A write is authorized and proposed, and the response is sent once it is applied.
"""

from collections.abc import Callable
from functools import partial

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.withdrawal import WITHDRAWN
from vard_http._api.v3.rpc.calls import Call, status_of
from vard_http._protobuf.protobuf import Message
from vard_http._replica import await_callback
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log.commands import Response
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util import clocks

Query = Callable[[MvccStore], Response]
"""A Query computes a response from the store. It may raise StatusError."""


class RequestExecutor:
    """Authorizes and executes a request, then responds to its call."""

    def __init__(self, member: V3Backend, authorizer: Authorizer) -> None:
        self._backend = member
        self._authorizer = authorizer

    # Reads.

    def read(self, call: Call, request: Message, query: Query, *, serializable: bool) -> None:
        """Responds with the result of `query`. The read is linearizable unless `serializable`."""
        if serializable:
            self.finish_read(call, request, query, None)
        else:
            self._backend.read(partial(self.finish_read, call, request, query))

    def finish_read(
        self, call: Call, request: Message, query: Query, error: StatusError | None
    ) -> None:
        """Continues a read that needs no further confirmation, or ends it with `error`."""
        call.trace.decided_at = call.trace.decided_at or clocks.monotonic()
        if error is None:
            self._authorizer.admit(call, request, partial(self._run_query, call, query))
        else:
            call.end(error)

    def _run_query(self, call: Call, query: Query) -> None:
        if not call.closed:
            self._backend.respond(call, query(self._backend.store))

    @property
    def local_store(self) -> MvccStore:
        """Returns the store, which has every write that this member has responded to."""
        return self._backend.store

    async def current_store(self) -> MvccStore:
        """Returns the store once it has every acknowledged write. Raises StatusError."""
        await await_callback(self._backend.read)
        return self._backend.store

    # Writes.

    def retry_if_space[M: Message](
        self, call: Call, request: M, handler: Callable[[Call, M], None]
    ) -> None:
        """Handles a write that has to wait for the quota's decision.

        It calls `handler` again if the write fits after all, and otherwise ends the call. A
        coroutine would resume too late: the write must be proposed before the next one is decided.
        """

        def decided(rejection: StatusError | None) -> None:
            if rejection is not None:
                call.end(rejection)
                return
            try:
                if not call.closed:
                    handler(call, request)
            except Exception as error:
                call.end(status_of(error))

        # Only a client that may write can raise the alarm.
        self._authorizer.admit(
            call, request, partial(self._backend.confirm_space, request, decided)
        )

    def propose(self, call: Call, request: Message) -> None:
        """Authorizes and proposes `request`, and responds once it is applied."""
        # `admit` alone would do, but testing first saves closures in the common case.
        if self._authorizer.rejection(call, request) is None:
            self._backend.propose(
                request, call.peer, partial(self._backend.finish, call), call.trace.user, call
            )
        else:
            self._authorizer.admit(call, request, partial(self.propose_if_space, call, request))

    def propose_if_space(self, call: Call, request: Message) -> None:
        """Continues a write that may have waited for the authorizer.

        The quota does not count a write until it is proposed, so an earlier check no longer holds.
        """
        if self._backend.is_withdrawn(call):
            call.end(WITHDRAWN.error())
        elif self._backend.has_space(request):
            self._backend.propose(
                request, call.peer, partial(self._backend.finish, call), call.trace.user, call
            )
        else:
            self.retry_if_space(call, request, self.propose_if_space)
