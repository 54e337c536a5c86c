"""Simulates clients that write numbered values and read linearizably at any server."""

from collections.abc import Callable
from itertools import count
from random import Random

from tests.simulated.simulator.checker import Checker
from tests.simulated.simulator.server import Server
from vard_http.raft import NORMAL, Proposal


class Clients:
    """Sends the requests. Each value is proposed once, and no read `context` is reused."""

    def __init__(
        self,
        checker: Checker,
        servers: dict[int, Server],
        note: Callable[[int, str, object], None],
    ) -> None:
        self._checker = checker
        self._servers = servers
        self._note = note
        self._contexts = count(1)

    def act(self, number: int, rng: Random) -> None:
        """Sends one write or read to a random running server."""
        if up := self._running():
            server = rng.choice(up)
            if rng.random() < 0.6:
                self.propose(number, server)
            else:
                self.read(server)

    def read_everywhere(self) -> None:
        for server in self._running():
            self.read(server)

    def _running(self) -> list[Server]:
        return [server for server in self._servers.values() if server.raft is not None]

    def propose(self, number: int, server: Server) -> bytes:
        data = b"value %d" % number
        self._note(server.node, "receives a write of", data)
        self._checker.proposed(data, server.node, server.incarnation)
        server.propose(Proposal(NORMAL, data))
        return data

    def read(self, server: Server) -> None:
        context = next(self._contexts)
        self._note(server.node, "receives read number", context)
        self._checker.read_requested(context)
        server.read(context)
