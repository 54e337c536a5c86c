"""Sends a blocking client's reads of v2 keys from the calling thread.

The way through the background loop takes longer than such a read itself. Only the first attempt of
a linearizable read is sent here: it is safe to repeat, and any connection gives the same result.
Whatever follows it, such as a failover, runs on the loop.
"""

import asyncio
import os
from contextlib import suppress
from http import HTTPStatus

from vard_http._dial import dialing
from vard_http._dial.http.blocking import BlockingConnection
from vard_http._util import threads
from vard_http.client.model import Response
from vard_http.client.runtime.sync import SIGNAL_CHECK_INTERVAL_SECONDS, wait_for
from vard_http.client.transport.connections import Connections, Executor, run_operation
from vard_http.client.transport.exchange import Attempt, Failure, Operation, Step


class DirectReads:
    """Keeps one connection to the endpoint that has served the last read.

    While one thread uses it, the others go through the loop. So does the first read, which is the
    only one of most commands.
    """

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._endpoint: str | None = None
        self._idle: dict[int, BlockingConnection] = {}
        """Has the connection under the ID of its process, so that a fork's child opens its own."""
        self._in_use = threads.Lock()
        """Nobody waits for it. If a fork or Ctrl-C leaves it held, all reads use the loop."""

    def run[T](self, read: Operation[T]) -> T:
        """Returns the result of an operation that begins with a linearizable GET."""
        first = next(read)
        assert isinstance(first, Attempt)
        step: Step = first
        try:
            outcome = self._try(first)
        except BaseException:
            # As on the loop, an interrupted call makes the next one begin with another member.
            with suppress(asyncio.CancelledError):
                read.throw(asyncio.CancelledError())
            raise
        if outcome is not None:
            try:
                step = read.send(outcome)
            except StopIteration as end:
                result: T = end.value
                return result
        result = wait_for(run_operation(read, Executor(self._connections), step))
        self._endpoint = first.endpoint
        return result

    def close(self) -> None:
        """Closes the connection, now or at the end of the read that uses it."""
        self._endpoint = None
        if connection := self._idle.pop(os.getpid(), None):
            connection.close()

    def _try(self, attempt: Attempt) -> Response | Failure | None:
        """Returns the outcome of an attempt, or None if the loop has to make it."""
        is_ready = attempt.endpoint == self._endpoint and self._connections.is_ready(attempt)
        if not (is_ready and self._in_use.acquire(blocking=False)):
            return None
        try:
            response = self._send(attempt)
        except TimeoutError:
            wait_for(self._record_timeout(attempt))
            return Failure("timed out", sent=True)
        except OSError:
            return None  # The server has probably closed the idle connection.
        finally:
            self._in_use.release()
        # The loop's executor explains a denial.
        return None if response.status == HTTPStatus.UNAUTHORIZED else response

    def _send(self, attempt: Attempt) -> Response:
        """Raises OSError."""
        connections = self._connections
        connection = self._idle.pop(os.getpid(), None)
        if connection and not (connection.origin == attempt.endpoint and connection.is_idle()):
            connection.close()
            connection = None
        connection = connection or self._connect(attempt)
        try:
            response = connection.get(
                connections.http_request(attempt), connections.timeout_for(attempt)
            )
        except BaseException:
            connection.close()
            raise
        if self._endpoint is not None and connection.prepare_reuse():
            self._idle[os.getpid()] = connection
        else:
            connection.close()
        return Response(*response)

    def _connect(self, attempt: Attempt) -> BlockingConnection:
        endpoint = attempt.endpoint
        timeout = min(self._connections.connect_timeout, self._connections.timeout_for(attempt))
        connection = wait_for(_dial(endpoint, timeout))
        if endpoint.startswith("https:"):
            connection.start_tls(self._connections.tls_context(), timeout)
        return connection

    async def _record_timeout(self, attempt: Attempt) -> None:
        self._connections.record_failure(attempt.endpoint)  # The user's callback runs on the loop.


async def _dial(endpoint: str, timeout: float) -> BlockingConnection:
    url = dialing.split_url(endpoint)
    async with asyncio.timeout(timeout):
        connected = await dialing.connect(
            dialing.host_of(url), dialing.port_of(url), options=dialing.KEEPALIVE
        )
    return BlockingConnection(endpoint, connected, SIGNAL_CHECK_INTERVAL_SECONDS)
