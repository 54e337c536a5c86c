"""Carries short calls between members on the control connection, at a fraction of HTTP's cost.

The reply comes back on the query's connection, and a query is never sent again. So a reply was made
after its query was sent, even if either member has restarted.

A receiver says in the handshake whether it serves queries. One that does not, such as 0.14, would
close the connection.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from typing import Final

from vard_http._peer.codec import Query, Reply, encode_frame
from vard_http._peer.incoming_streams import MAX_UNREAD_BYTES
from vard_http._util.randomness import rng

MAX_QUERY_BYTES: Final = 8 << 10
"""On a slow link, a longer query would delay the heartbeats behind it."""

_FIRST_NUMBER_BITS: Final = 60
"""Each connection has its own numbers, because TLS can still deliver bytes of an earlier one."""

MAX_SERVED_QUERIES: Final = 256
"""A connection's further queries are dropped while this many are being served."""

ServeQuery = Callable[[bytes, bytes], Awaitable[tuple[int, bytes]]]
"""Takes the path and the body of a query, and returns the status and the body of its reply."""


class OutgoingQueries:
    """Sends the queries of one connection, and matches the replies to them."""

    def __init__(self, connection: asyncio.Transport) -> None:
        self._connection = connection
        self._numbers = itertools.count(rng.getrandbits(_FIRST_NUMBER_BITS))
        self._waiting: dict[int, asyncio.Future[Reply]] = {}

    def accepts(self, body: bytes) -> bool:
        """Returns whether `body` is short, and the connection would send it at once.

        While a query waits, the connection may have stalled, and it can take longer to notice that
        than a lease lives. So a retry must take another connection.
        """
        connection = self._connection
        is_free = not (connection.is_closing() or connection.get_write_buffer_size())
        return is_free and not self._waiting and len(body) <= MAX_QUERY_BYTES

    async def ask(self, path: bytes, body: bytes) -> Reply:
        """Returns the reply to a body that it `accepts`. Raises ConnectionError.

        The caller limits the time.
        """
        number = next(self._numbers)
        reply: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._waiting[number] = reply
        try:
            self._connection.write(encode_frame(Query(number, path, body)))
            return await reply
        finally:
            del self._waiting[number]

    def receive(self, reply: Reply) -> None:
        waiting = self._waiting.get(reply.number)
        if waiting is not None and not waiting.done():
            waiting.set_result(reply)

    def close(self) -> None:
        """Fails the queries that wait, because their connection has ended."""
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(ConnectionError("the connection to the peer is lost"))


class IncomingQueries:
    """Serves the queries of one connection, each in a task."""

    def __init__(self, connection: asyncio.Transport, serve: ServeQuery) -> None:
        self._connection = connection
        self._serve = serve
        self._tasks: set[asyncio.Task[None]] = set()

    def receive(self, query: Query) -> None:
        if len(self._tasks) < MAX_SERVED_QUERIES:
            task = asyncio.create_task(self._reply_to(query))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _reply_to(self, query: Query) -> None:
        status, body = await self._serve(query.path, query.body)
        connection = self._connection
        if not connection.is_closing() and connection.get_write_buffer_size() < MAX_UNREAD_BYTES:
            connection.write(encode_frame(Reply(query.number, status, body)))
