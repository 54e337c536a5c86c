"""A TCP load balancer that gives each connection to the next member, healthy or not."""

import asyncio
import itertools
from types import SimpleNamespace

PORT = 2379
CONNECT_SECONDS = 1


class Balancer:
    """Listens on the machine of the running process. Like HAProxy, it skips a closed port."""

    def __init__(self, network, address, hosts):
        self._network = network
        self._hosts = hosts
        self._turns = itertools.cycle(hosts)
        self._tasks = []
        socket = network.bind(SimpleNamespace(address=(address, PORT)), PORT, (), False)
        socket.listen(self._accept)

    def _accept(self):
        front = _Relay()
        self._tasks.append(asyncio.create_task(self._connect(front)))
        return front

    async def _connect(self, front):
        for host in itertools.islice(self._turns, len(self._hosts)):
            try:
                async with asyncio.timeout(CONNECT_SECONDS):
                    connection = await self._network.connect([(host.address, PORT)])
            except OSError:
                continue
            back = _Relay()
            connection.attach(back)
            front.link(back)
            back.link(front)
            return
        front.transport.close()


class _Relay(asyncio.Protocol):
    """Passes on what one side sends, and its end."""

    def __init__(self):
        self._other = None
        self._early = []
        self._is_lost = False

    def connection_made(self, transport):
        self.transport = transport

    def link(self, other):
        self._other = other
        for data in self._early:
            self.data_received(data)
        if self._is_lost:
            other.transport.close()

    def data_received(self, data):
        if self._other is None:
            self._early.append(data)
        elif not self._other.transport.is_closing():
            self._other.transport.write(data)

    def connection_lost(self, error):
        self._is_lost = True
        if self._other is not None:
            self._other.transport.close()
