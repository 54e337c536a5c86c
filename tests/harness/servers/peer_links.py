"""Proxies the peer ports of etcd or vard_http, so that a test can cut the link of two members.

It identifies a connection's source by the process that owns the socket, which needs Linux.
`vard_http.embed.links` reads the handshake instead, which etcd's connections do not have.
"""

import contextlib
import os
from pathlib import Path
from weakref import WeakKeyDictionary, WeakSet

from tests.harness.proxy import Proxy
from tests.harness.servers.socket_lookup import socket_inode


class PeerLinks:
    """Forwards each member's `public_port` to its `private_port`."""

    def __init__(self, members):
        self._cut_links = set()
        self._ports = [_PeerPort(member, members, self._cut_links) for member in members]

    def cut(self, one, other):
        """Discards all further data between the two members, also after either has restarted."""
        self._cut_links.add(frozenset((one, other)))

    def heal(self):
        """Restores all links. Connections that have lost data are reset."""
        self._cut_links.clear()
        for port in self._ports:
            port.reset_connections(port.has_lost_data)

    def close(self):
        for port in self._ports:
            port.close()


class _PeerPort(Proxy):
    """The proxy in front of one member."""

    def __init__(self, target, members, cut_links):
        self._target = target
        self._members = members
        self._cut_links = cut_links
        self._links = WeakKeyDictionary()
        self._broken = WeakSet()
        super().__init__(target.endpoint.private_port, target.endpoint.public_port)

    def has_lost_data(self, connection):
        return connection in self._broken

    def on_connect(self, connection):
        source = self._source_of(connection.client)
        self._links[connection] = frozenset((source, self._target))
        if source is None:
            connection.reset()

    async def forward(self, connection, writer, data):
        if self._delivers(connection):
            await super().forward(connection, writer, data)

    def forward_end(self, connection, writer):
        if self._delivers(connection):
            super().forward_end(connection, writer)

    def _delivers(self, connection):
        """A connection that has lost data delivers no more, even after its link has healed."""
        if self._links[connection] in self._cut_links:
            self._broken.add(connection)
        return not self.has_lost_data(connection)

    def _source_of(self, writer):
        """Returns the member that has opened the connection, or None if it has closed it again."""
        inode = socket_inode(writer.get_extra_info("peername"), writer.get_extra_info("sockname"))
        socket = f"socket:[{inode}]"
        return next((each for each in self._members if socket in _open_files(each)), None)


def _open_files(member):
    names = set()
    with contextlib.suppress(OSError):  # The process may exit meanwhile.
        for descriptor in Path(f"/proc/{member.pid}/fd").iterdir() if member.alive else ():
            with contextlib.suppress(FileNotFoundError):
                names.add(os.readlink(descriptor))
    return names
