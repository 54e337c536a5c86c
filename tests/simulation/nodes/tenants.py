"""Clients that hold a lock with a lease."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.loop import SECOND
from tests.simulation.nodes.v3 import Heard, V3Clients
from tests.simulation.promises import require
from vard_http.etcdpb.messages import (
    Compare,
    CompareTarget,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from vard_http.etcdpb.protobuf import Message
from vard_http.v3.relay import Question

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

LOCK: Final = b"~lock"
"""Beyond what others delete."""
TTL: Final = 1
"""Seconds."""


class Lease(msgspec.Struct, eq=False):
    """The lock is `holder`'s until its lease may have ended by the fastest of clocks."""

    holder: str = ""
    until: float = 0


class Tenant:
    """Takes a lock with a lease, and has that renewed, revokes it or lets it end."""

    def __init__(self, name: str, lock: Lease, clients: V3Clients, world: World) -> None:
        self.name = name
        self._lock = lock
        self._clients = clients
        self._world = world
        self._state: Literal["idle", "busy", "granted", "holding"] = "idle"
        self._lease = 0
        self._asked = 0

    def act(self, number: int, chance: Random) -> None:
        """Go on from where it stands."""
        leaders = [host for host in self._world.up() if host.node and host.node.is_leader]
        host = chance.choice(leaders) if leaders else None
        if host is None or self._state == "busy":
            return
        state, self._state = self._state, "busy"
        now = self._world.scheduler.now
        if state == "idle":
            self._lease, self._asked = number << 8 | int(self.name), now
            self._clients.write(host, LeaseGrantRequest(TTL, self._lease), self._granted)
        elif state == "granted":
            free = Compare(target=CompareTarget.CREATE, key=LOCK, create_revision=0)
            put = RequestOp(request_put=PutRequest(LOCK, self.name.encode(), self._lease))
            self._clients.write(host, TxnRequest([free], [put]), self._taken)
        elif chance.random() < 0.8:
            self._renew(host, now)
        else:
            self._gives_up()
            if chance.random() < 0.5:
                self._clients.write(host, LeaseRevokeRequest(self._lease))

    def _granted(self, answer: Any) -> None:
        self._state = "granted" if isinstance(answer, Message) else "idle"

    def _taken(self, answer: Any) -> None:
        self._state = "idle"
        if isinstance(answer, Message) and answer.succeeded:  # type: ignore[attr-defined]
            self._state = "holding"
            self._holds()
            self._world.schedule.count("lease holds lock")

    def _renew(self, host: Host, asked: int) -> None:
        """Asked for again and again, whether or not the last one was answered."""
        self._state, lease = "holding", self._lease

        def start(process: Process, done: Heard) -> None:
            if not process.failed:  # its leases have their full time again with the next leader
                done(process.lessor.answer([Question(lease, renew=True)]))

        def done(_: Process, answers: list[int] | None) -> None:
            if self._state != "holding" or self._lease != lease:
                return
            if answers == [TTL]:
                self._asked = max(self._asked, asked)
                self._holds()
                self._world.schedule.count("lease renewed")
            elif answers is not None:
                self._gives_up()

        self._clients.send(host, f"is asked to renew {lease}", start, done)

    def _holds(self) -> None:
        """Clocks that leap may end leases too soon: then nothing can be said."""
        now, lock = self._world.scheduler.now, self._lock
        until = self._asked + TTL * SECOND / (1 + self._world.profile.skew)
        if until > now and not self._world.schedule.counts["monotonic_jump"]:
            free = lock.holder in ("", self.name) or lock.until <= now
            require(free, "lock_held_once", f"{self.name} has it, and {lock.holder}")
            lock.holder, lock.until = self.name, until

    def _gives_up(self) -> None:
        self._state = "idle"
        if self._lock.holder == self.name:
            self._lock.holder = ""
