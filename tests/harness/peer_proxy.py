"""Proxies the peer ports of etcd or vard_http, so that a test can cut the link of two members.

It identifies a connection's source by the process that owns the socket, which needs Linux's /proc.
`vard_http.embed.links` reads the handshake instead, which etcd's connections do not have.
"""

import asyncio
import contextlib
import os
from functools import partial
from pathlib import Path

from vard_http.embed.threads import LoopThread

_READ_BYTES = 1 << 18


class PeerProxy:
    """Forwards each member's `public_port` to its `private_port`, in a thread of its own."""

    def __init__(self, members):
        self._members = members
        self._cut_links = set()
        self._listeners = []
        self._connections = {}
        """Maps the task of each connection to its link."""
        self._thread = LoopThread("peer proxy", asyncio.SelectorEventLoop)
        self._thread.submit(self._listen()).result()

    def cut(self, one, other):
        """Discards all further data between the two members, also after either has restarted."""
        self._cut_links.add(frozenset((one, other)))

    def heal(self):
        """Restores all links. Their connections are closed, because they have lost data."""
        self._thread.submit(self._heal()).result()

    def close(self):
        self._thread.submit(self._close()).result()
        self._thread.close()

    async def _listen(self):
        for member in self._members:
            serve = partial(self._serve, member)
            port = member.endpoint.public_port
            self._listeners.append(await asyncio.start_server(serve, "127.0.0.1", port))

    async def _heal(self):
        broken = [task for task, link in self._connections.items() if link in self._cut_links]
        for connection in broken:
            connection.cancel()
        await asyncio.gather(*broken, return_exceptions=True)
        self._cut_links.clear()

    async def _close(self):
        for listener in self._listeners:
            listener.close()
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _serve(self, target, reader, writer):
        # asyncio would log a cancelled connection handler as an error.
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            source = self._source_of(writer)
            if source is None:
                return
            link = self._connections[asyncio.current_task()] = frozenset((source, target))
            target_reader, target_writer = await asyncio.open_connection(
                "127.0.0.1", target.endpoint.private_port
            )
            with contextlib.closing(target_writer):
                await asyncio.gather(
                    self._copy(link, reader, target_writer), self._copy(link, target_reader, writer)
                )

    async def _copy(self, link, reader, writer):
        with contextlib.suppress(OSError):
            while data := await reader.read(_READ_BYTES):
                if link not in self._cut_links:
                    writer.write(data)
                    await writer.drain()
        if link not in self._cut_links:  # A cut link does not deliver the end of a connection.
            writer.close()

    def _source_of(self, writer):
        """Returns the member that has opened the connection, or None if it has closed it again."""
        ports = (writer.get_extra_info(name)[1] for name in ("peername", "sockname"))
        socket = _socket_name(*ports)
        return next((each for each in self._members if socket in _open_files(each)), None)


def _socket_name(local_port, remote_port):
    """Returns the name that a connected socket has in /proc/PID/fd, or None."""
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, *_, inode = line.split()[:10]
        if local.endswith(f":{local_port:04X}") and remote.endswith(f":{remote_port:04X}"):
            return f"socket:[{inode}]"
    return None


def _open_files(member):
    names = set()
    with contextlib.suppress(OSError):  # The process may exit meanwhile.
        for descriptor in Path(f"/proc/{member.pid}/fd").iterdir() if member.alive else ():
            with contextlib.suppress(FileNotFoundError):
                names.add(os.readlink(descriptor))
    return names
