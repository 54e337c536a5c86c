"""Runs Raft cores without disks or clocks, and lets a test route their messages."""

from collections.abc import Collection, Iterable

from tests.harness.in_process.raft import drain_ready, server, time_out
from vard_http.raft import AnyMessage, Configuration, Entry, Raft, Settings
from vard_http.raft.state import Role


class Cores:
    """Holds the servers by ID. `committed` has each server's committed entries by index."""

    def __init__(
        self, ids: Iterable[int], configuration: Configuration, settings: Settings
    ) -> None:
        self.servers = {me: server(me, configuration, settings=settings) for me in ids}
        self.committed: dict[int, dict[int, Entry]] = {me: {} for me in self.servers}

    def __getitem__(self, me: int) -> Raft:
        return self.servers[me]

    def deliver(self, among: Collection[int], *, copies: int = 1, rounds: int = 1000) -> None:
        """Delivers messages among these servers until they are idle. Drops all other messages."""
        for _ in range(rounds):
            sent = [(me, to, message) for me in among for to, message in self._take_messages(me)]
            if not sent:
                return
            for source, target, message in sent * copies:
                if target in among and target != source:
                    self.servers[target].step(source, message)

    def campaign(
        self, me: int, among: Collection[int], *, copies: int = 1, rounds: int = 1000
    ) -> None:
        """Fires a server's election timer after the same silence at all servers in `among`.

        With `rounds=2` it collects the votes, but its first messages as leader are not delivered.
        """
        due = max(self.servers[node].deadline() for node in among)
        for node in among:
            self.servers[node].state.now = due
        time_out(self.servers[me])
        self.deliver(among, copies=copies, rounds=rounds)

    def heartbeat(self, leader: int) -> None:
        """Fires a leader's heartbeat timer, so that it probes new servers."""
        raft = self.servers[leader]
        raft.tick(raft.state.heartbeat_deadline)

    def leaders(self, term: int) -> list[int]:
        """Returns the servers that lead this term."""
        return [
            me
            for me, raft in self.servers.items()
            if raft.state.role is Role.LEADER and raft.term == term
        ]

    def _take_messages(self, me: int) -> list[tuple[int, AnyMessage]]:
        sent: list[tuple[int, AnyMessage]] = []
        for ready in drain_ready(self.servers[me]):
            self.committed[me] |= {entry.index: entry for entry in ready.committed}
            sent += ready.appends + ready.messages
        return sent
