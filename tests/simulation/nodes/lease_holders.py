"""Clients that hold a lock with a lease, and check every answer about it against the log."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from tests.simulation.durability import require
from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.loop import SECOND
from tests.simulation.nodes.v3 import ResponseCallback, V3Clients
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb.messages import (
    Compare,
    CompareTarget,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.services.lessor import LeaseQuery

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

LOCK: Final = b"~lock"
"""Beyond what others delete."""
TTL_SECONDS: Final = 1
"""Seconds."""


class LeasedLock(msgspec.Struct, eq=False):
    """The lock is `holder`'s until its lease may have ended by the fastest of clocks."""

    holder: str = ""
    until: float = 0


class LeaseHolder:
    """Takes a lock with a lease, and has that renewed, revokes it or lets it end."""

    def __init__(self, name: str, lock: LeasedLock, clients: V3Clients, world: World) -> None:
        self.name = name
        self._lock = lock
        self._clients = clients
        self._world = world
        self._state: Literal["idle", "busy", "granted", "holding"] = "idle"
        self._lease = 0
        self._renewed_at = 0
        self._renew_probability = 0.0
        """The probability of each further keepalive; some holds must outlast a fault."""
        self._pinned: Host | None = None
        """The only member that this hold uses, if any: such a client misses a new leader."""

    def act(self, number: int, chance: Random) -> None:
        """Go on from where it stands."""
        if self._state == "holding" and self._is_guaranteed():
            require(self._in_log(self._lease), "lease_lives", f"{self._lease} is revoked early")
        leaders = [host for host in self._world.up() if host.node and host.node.is_leader]
        host = chance.choice(leaders) if leaders else None
        if host is None or self._state == "busy":
            return
        state, self._state = self._state, "busy"
        now = self._world.scheduler.now
        if state == "idle":
            self._lease, self._renewed_at = number << 8 | int(self.name), now
            self._renew_probability = chance.choice((0.8, 0.99))
            self._pinned = chance.choice((host, None))
            self._clients.write(host, LeaseGrantRequest(TTL_SECONDS, self._lease), self._on_granted)
        elif state == "granted":
            free = Compare(target=CompareTarget.CREATE, key=LOCK, create_revision=0)
            put = RequestOp(request_put=PutRequest(LOCK, self.name.encode(), self._lease))
            self._clients.write(host, TxnRequest([free], [put]), self._on_lock_response)
        elif chance.random() < self._renew_probability:
            up = self._world.up()
            through = self._pinned if self._pinned in up else chance.choice(up)
            self._send_lease_request(through, renew=chance.random() < 0.9)
        else:
            self._release()
            if chance.random() < 0.5:
                self._clients.write(host, LeaseRevokeRequest(self._lease))

    def _on_granted(self, answer: Any) -> None:
        self._state = "granted" if isinstance(answer, Message) else "idle"

    def _on_lock_response(self, answer: Any) -> None:
        self._state = "idle"
        if isinstance(answer, Message) and answer.succeeded:  # type: ignore[attr-defined]
            self._state = "holding"
            self._record_hold()
            self._world.schedule.count("lease holds lock")

    def _send_lease_request(self, host: Host, *, renew: bool) -> None:
        """Send a keepalive or ask for the TTL, whether or not the last request was answered."""
        self._state, lease = "holding", self._lease
        asked, lived = self._world.scheduler.now, self._in_log(lease)

        def start(process: Process, done: ResponseCallback) -> None:
            def told(seconds: int | StatusError) -> None:
                if not process.failed:  # otherwise it is about to exit, which ends the request
                    done(seconds)

            process.relay.submit(LeaseQuery(lease, renew, b""), told)

        def done(_: Process, seconds: int | StatusError) -> None:
            if isinstance(seconds, StatusError):
                return
            lives = seconds > 0 if renew else seconds >= 0
            if lives:
                require(lived, "revoked_lease_stays_revoked", f"{lease} has {seconds} s")
            else:
                require(not self._in_log(lease), "lease_lives", f"{lease} is not found")
            if self._state != "holding" or self._lease != lease:
                return
            if not lives:
                self._release()
            elif renew:
                self._renewed_at = max(self._renewed_at, asked)
                self._record_hold()
                self._world.schedule.count("lease renewed")

        what = f"is asked to renew {lease}" if renew else f"is asked for the TTL of {lease}"
        self._clients.send(host, what, start, done)

    def _in_log(self, lease: int) -> bool:
        """Whether the committed log has the lease."""
        return self._world.reference.v3.store.leases.get(lease) is not None

    def _until(self) -> float:
        return self._renewed_at + TTL_SECONDS * SECOND / (1 + self._world.profile.skew)

    def _is_guaranteed(self) -> bool:
        """Whether the lease must still live. Clocks that leap may end leases too soon."""
        world = self._world
        return self._until() > world.scheduler.now and not world.schedule.counts["monotonic_jump"]

    def _record_hold(self) -> None:
        if self._is_guaranteed():
            lock = self._lock
            free = lock.holder in ("", self.name) or lock.until <= self._world.scheduler.now
            require(free, "lock_held_once", f"{self.name} has it, and {lock.holder}")
            lock.holder, lock.until = self.name, self._until()

    def _release(self) -> None:
        self._state = "idle"
        if self._lock.holder == self.name:
            self._lock.holder = ""
