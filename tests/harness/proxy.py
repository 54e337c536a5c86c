"""The TCP proxy with which tests slow down, cut or observe connections."""

import asyncio
import contextlib

from vard_http.embed.threads import LoopThread


class Connection:
    """One proxied connection, with a stream writer toward each end."""

    def __init__(self, client, server):
        self.client = client
        self.server = server

    def reset(self):
        self.client.transport.abort()
        self.server.transport.abort()


class Proxy:
    """Forwards connections to a loopback port, in a thread of its own.

    A subclass injects its fault by overriding `on_connect`, `forward` or `forward_end`.
    """

    read_bytes = 1 << 18

    def __init__(self, target_port, port=0):
        self._target_port = target_port
        self._connections = set()
        self._thread = LoopThread("proxy", asyncio.SelectorEventLoop)
        listen = asyncio.start_server(self._serve, "127.0.0.1", port)
        self._listener = self._thread.submit(listen).result()
        self.port = self._listener.sockets[0].getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self._thread.call_soon(self._listener.close)
        self._thread.close()

    def reset_connections(self, is_chosen=lambda _: True):
        """Resets connections, and returns when that is done. It is for other threads."""

        async def reset():
            for connection in filter(is_chosen, self._connections):
                connection.reset()

        self._thread.submit(reset()).result()

    def choose_target(self):
        """Returns the port for the next connection."""
        return self._target_port

    def on_connect(self, connection):
        """Is called before any data of a new connection is forwarded."""

    async def forward(self, connection, writer, data):
        """Passes data on to `writer`, which is one of the connection's two."""
        writer.write(data)
        await writer.drain()

    def forward_end(self, connection, writer):
        """Passes on that the other end has closed the connection."""
        writer.close()

    async def _serve(self, reader, writer):
        # asyncio would log a cancelled connection handler as an error.
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            server_reader, server = await asyncio.open_connection("127.0.0.1", self.choose_target())
            connection = Connection(writer, server)
            self._connections.add(connection)
            try:
                self.on_connect(connection)
                await asyncio.gather(
                    self._copy(connection, reader, server),
                    self._copy(connection, server_reader, writer),
                )
            finally:
                self._connections.remove(connection)
                server.close()

    async def _copy(self, connection, reader, writer):
        with contextlib.suppress(OSError):
            while data := await reader.read(self.read_bytes):
                await self.forward(connection, writer, data)
        self.forward_end(connection, writer)
