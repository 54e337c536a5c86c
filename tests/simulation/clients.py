"""Simulates clients that write numbered values and read linearizably at any server."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from tests.simulation.checker import Checker
from tests.simulation.server import Server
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

    def act(self, number: int, rng: Random) -> None:
        """Sends one write or read to a random running server."""
        up = [server for server in self._servers.values() if server.raft is not None]
        if up:
            server = rng.choice(up)
            if rng.random() < 0.6:
                self.propose(number, server)
            else:
                self.read(number, server)

    def propose(self, number: int, server: Server) -> bytes:
        data = b"value %d" % number
        self._note(server.node, "receives a write of", data)
        self._checker.proposed(data, server.node, server.incarnation)
        server.propose(Proposal(NORMAL, data))
        return data

    def read(self, number: int, server: Server) -> None:
        self._note(server.node, "receives read number", number)
        self._checker.read_requested(number)
        server.read(number)
