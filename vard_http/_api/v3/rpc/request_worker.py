"""Decodes and validates Txns with very many operations in a thread.

That can take longer than an election timeout. It depends only on the request, so it needs no
slices: the interpreter switches to the event loop every few milliseconds.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from vard_http._api.v3.rpc.calls import Call, status_of
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.errors import Status

type _Work = Callable[[], Message]
type _Handler = Callable[[Call, Any], None]


class RequestWorker:
    """Works on one request at a time, because a decoded one can be 40 times as large."""

    def __init__(self) -> None:
        self._waiting: dict[Call, tuple[_Work, _Handler]] = {}
        self._is_busy = False

    def run(self, call: Call, work: _Work, handle: _Handler) -> None:
        """Passes the request that `work` returns to `handle`. An error of either ends the call.

        If `handle` has further work, that precedes the waiting calls.
        """
        if self._is_busy:
            self._waiting[call] = (work, handle)
            call.on_close = partial(self._withdraw, call)
            return
        self._is_busy = True
        future = asyncio.get_running_loop().run_in_executor(None, _outcome_of, work)
        future.add_done_callback(partial(self._finish, call, handle))

    def _withdraw(self, call: Call) -> tuple[_Work, _Handler]:
        call.on_close = None
        return self._waiting.pop(call)

    def _finish(
        self, call: Call, handle: _Handler, future: asyncio.Future[Message | Status]
    ) -> None:
        self._is_busy = False
        outcome = future.result()
        if isinstance(outcome, Status):
            call.end(outcome.error())
        elif not call.closed:
            call.trace.request = outcome
            try:
                handle(call, outcome)
            except Exception as error:
                call.end(status_of(error).status.error())
        if self._waiting and not self._is_busy:
            first = next(iter(self._waiting))
            self.run(first, *self._withdraw(first))


def _outcome_of(work: _Work) -> Message | Status:
    """Returns a status instead of an exception, whose traceback would keep the request alive."""
    try:
        return work()
    except Exception as error:
        return status_of(error).status
