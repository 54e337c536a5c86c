"""Accepts the connections that wait at a listening socket.

uvloop's own server needs half the time that Python does for a connection, but accepts only one in
each iteration of the event loop. On a busy member an iteration takes many milliseconds, so the last
of many clients would wait for seconds. `accept_slice` therefore takes many at once.
"""

import asyncio
import math
import resource
import socket
import sys
from collections.abc import Callable
from typing import Any, Final

from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("wire")

SLICE_SECONDS: Final = 0.005
"""Accepting yields to the event loop after this long, so that a flood delays no heartbeat."""

SLICE_INTERVAL_SECONDS: Final = 0.02
"""Beside uvloop's server, a slice runs at most this often, or it would take most connections."""

RETRY_SECONDS: Final = 1.0

SPARE_FILES: Final = 256
"""With fewer descriptors left, a slice ends after one connection.

A connection beyond the server's limit is closed only a few iterations later. Many of them would
meanwhile take the descriptors that the storage and the peers need.
"""


type OnAccept = Callable[[socket.socket, Any], None]


def accept_slice(listening: socket.socket, on_accept: OnAccept, max_count: int) -> bool:
    """Passes waiting connections and their addresses to `on_accept`. Returns False on an error."""
    deadline = clocks.monotonic() + SLICE_SECONDS
    for _ in range(max_count):
        try:
            connection, address = listening.accept()
        except BlockingIOError, ConnectionAbortedError:
            break
        except OSError as error:
            log.error("cannot accept connections", error=str(error))
            return False
        connection.setblocking(False)
        max_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        # The kernel assigns the lowest free descriptor, so all below this one are in use.
        has_files = connection.fileno() < max_files - SPARE_FILES
        on_accept(connection, address)
        if not has_files or clocks.monotonic() >= deadline:
            break
    return True


class Acceptor:
    """Passes each new connection and its address to `on_accept`, until it is closed.

    There is one slice in each iteration of the event loop. It accepts at least one connection, and
    no more than `get_max_count` returns at its start.
    """

    def __init__(
        self, listening: socket.socket, on_accept: OnAccept, get_max_count: Callable[[], int]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._listening = listening
        self._on_accept = on_accept
        self._get_max_count = get_max_count
        self._retry: asyncio.TimerHandle | None = None
        self._is_closed = False
        listening.setblocking(False)
        self._watch()

    def close(self) -> None:
        """Closes the listening socket."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._retry is not None:
            self._retry.cancel()
        self._loop.remove_reader(self._descriptor)
        self._listening.close()

    def _watch(self) -> None:
        self._descriptor = self._listening.fileno()
        self._loop.add_reader(self._descriptor, self._accept_waiting)

    def _accept_waiting(self) -> None:
        if not accept_slice(self._listening, self._on_accept, max(1, self._get_max_count())):
            # The socket stays readable, so watching it would keep the processor busy.
            self._loop.remove_reader(self._descriptor)
            self._retry = self._loop.call_later(RETRY_SECONDS, self._watch)


class PlainConnections:
    """Gives each accepted socket a transport and a protocol, which takes a few iterations.

    That is never cancelled. uvloop would close the transport without telling a protocol that
    already uses it, and the protocol's next write would raise.
    """

    def __init__(self, make_protocol: Callable[[], asyncio.Protocol]) -> None:
        self._loop = asyncio.get_running_loop()
        self._make_protocol = make_protocol
        self._starting: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def start(self, connection: socket.socket, address: object = None) -> None:
        task = self._loop.create_task(self._connect(connection))
        self._starting.add(task)
        task.add_done_callback(self._starting.discard)

    def close(self) -> None:
        """Closes the connections that are still starting. The others stay open."""
        self._is_closed = True

    async def _connect(self, connection: socket.socket) -> None:
        if self._is_closed:
            connection.close()
            return
        try:
            transport, _ = await self._loop.connect_accepted_socket(self._make_protocol, connection)
        except OSError:  # The client has already gone.
            connection.close()
            return
        if self._is_closed:
            transport.abort()


class PlainServer:
    """Accepts connections without TLS, and gives each a protocol.

    With `one_at_a_time`, it accepts one in each iteration of the event loop.
    """

    def __init__(
        self,
        listening: socket.socket,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        one_at_a_time: bool = False,
    ) -> None:
        self._connections = PlainConnections(make_protocol)
        max_count = 1 if one_at_a_time else sys.maxsize
        self._acceptor = Acceptor(listening, self._connections.start, lambda: max_count)

    def close(self) -> None:
        """Stops listening. Connections that have their protocol stay open."""
        self._acceptor.close()
        self._connections.close()


class SlicingFactory:
    """Makes the protocols for uvloop's own server, and now and then accepts a slice beside it.

    A connection that uvloop has accepted just before its server closes still gets its protocol.
    """

    def __init__(
        self, listening: socket.socket, make_protocol: Callable[[], asyncio.Protocol]
    ) -> None:
        self._listening = listening
        self._make_protocol = make_protocol
        self._connections = PlainConnections(make_protocol)
        self._next_slice_at = -math.inf

    def __call__(self) -> asyncio.Protocol:
        if clocks.monotonic() >= self._next_slice_at:
            accept_slice(self._listening, self._connections.start, sys.maxsize)
            self._next_slice_at = clocks.monotonic() + SLICE_INTERVAL_SECONDS
        return self._make_protocol()

    def close(self) -> None:
        """Closes the connections of a slice that are still starting."""
        self._connections.close()
