"""Helpers for the callbacks through which a replica returns results.

Proposals and reads complete through plain callbacks, which cost less per request than futures.
`await_callback` adapts them for coroutines.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from vard_http._replica.errors import ReplicaError
from vard_http._util.logger import Logger

log = Logger("node")


type OutcomeCallback[T] = Callable[[T | ReplicaError], None]
"""Receives the state machine's outcome for a command, or the reason why it is unknown."""

Callback = OutcomeCallback[Any]
"""An OutcomeCallback inside the replica, to which outcomes are opaque."""


def run_callback[T](done: Callable[[T], None], outcome: T) -> None:
    """Calls `done` with `outcome`, and logs any exception instead of raising it."""
    try:
        done(outcome)
    except Exception:
        # A broken client connection must not interrupt the applying of entries, or this member's
        # state would diverge from the others'.
        log.exception("response callback failed")


async def await_callback(start: Callable[[Callable[[Any], None]], None]) -> Any:
    """Calls `start` with a callback, and returns the value that the callback receives.

    `start` may call back immediately or later. A value that is an exception is raised.
    """
    future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    start(partial(_resolve, future))
    try:
        return await future
    finally:
        del future  # Its exception refers to this frame, so keeping it would make a cycle.


def _resolve(future: asyncio.Future[Any], outcome: Any) -> None:
    if future.done():
        return  # The awaiting task was cancelled.
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)
