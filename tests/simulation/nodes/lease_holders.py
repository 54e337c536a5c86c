"""Simulates clients that hold a lock with a v3 lease.

They check every response about their lease against the committed log.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from tests.simulation.durability import require
from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.loop import SECOND
from tests.simulation.nodes.v3 import ResponseCallback, V3Clients
from vard_http.pb.messages import (
    Compare,
    CompareTarget,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from vard_http.pb.protobuf import Message
from vard_http.statemachine.mvcc.errors import StatusError
from vard_http.v3.leases.lessor import LeaseQuery

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

LOCK: Final = b"~lock"
"""This key sorts after the ranges that other clients delete."""
TTL_SECONDS: Final = 1
"""Leases are short, so that many of them expire within a run."""


class LeasedLock(msgspec.Struct, eq=False):
    """The lock belongs to `holder` until its lease could have expired on the fastest clock."""

    holder: str = ""
    until: float = 0


class LeaseHolder:
    """Takes the lock with a lease, then renews it, revokes it or lets it expire."""

    def __init__(self, name: str, lock: LeasedLock, clients: V3Clients, world: World) -> None:
        self.name = name
        self._lock = lock
        self._clients = clients
        self._world = world
        self._state: Literal["idle", "busy", "granted", "holding"] = "idle"
        self._lease = 0
        self._renewed_at = 0
        self._renew_probability = 0.0
        """Each further keepalive has this probability. Some holds must outlast a fault."""
        self._pinned: Host | None = None
        """If set, this hold uses only this member, like a client that does not notice a new leader.
        """

    def act(self, number: int, rng: Random) -> None:
        """Sends the next request for the current state."""
        if self._state == "holding" and self._is_guaranteed():
            require(self._in_log(self._lease), "lease_lives", f"{self._lease} is revoked early")
        leaders = [host for host in self._world.up() if host.replica and host.replica.is_leader]
        host = rng.choice(leaders) if leaders else None
        if host is None or self._state == "busy":
            return
        state = self._state
        self._state = "busy"
        now = self._world.scheduler.now
        if state == "idle":
            self._lease = number << 8 | int(self.name)
            self._renewed_at = now
            self._renew_probability = rng.choice((0.8, 0.99))
            self._pinned = rng.choice((host, None))
            self._clients.write(host, LeaseGrantRequest(TTL_SECONDS, self._lease), self._on_granted)
        elif state == "granted":
            free = Compare(target=CompareTarget.CREATE, key=LOCK, create_revision=0)
            put = RequestOp(request_put=PutRequest(LOCK, self.name.encode(), self._lease))
            self._clients.write(host, TxnRequest([free], [put]), self._on_lock_response)
        elif rng.random() < self._renew_probability:
            up = self._world.up()
            target = self._pinned if self._pinned in up else rng.choice(up)
            self._send_lease_request(target, renew=rng.random() < 0.9)
        else:
            self._release()
            if rng.random() < 0.5:
                self._clients.write(host, LeaseRevokeRequest(self._lease))

    def _on_granted(self, response: Any) -> None:
        self._state = "granted" if isinstance(response, Message) else "idle"

    def _on_lock_response(self, response: Any) -> None:
        self._state = "idle"
        if isinstance(response, Message) and response.succeeded:  # type: ignore[attr-defined]
            self._state = "holding"
            self._record_hold()
            self._world.schedule.count("lease holds lock")

    def _send_lease_request(self, host: Host, *, renew: bool) -> None:
        """Sends a keepalive or a TTL query, even if the previous one has had no response."""
        self._state, lease = "holding", self._lease
        sent_at = self._world.scheduler.now
        existed = self._in_log(lease)

        def start(process: Process, done: ResponseCallback) -> None:
            def on_result(seconds: int | StatusError) -> None:
                if not process.failed:  # A failed process exits, which ends the request.
                    done(seconds)

            process.relay.submit(LeaseQuery(lease, renew, b""), on_result)

        def done(_: Process, seconds: int | StatusError) -> None:
            if isinstance(seconds, StatusError):
                return
            exists = seconds > 0 if renew else seconds >= 0
            if exists:
                require(existed, "revoked_lease_stays_revoked", f"{lease} has {seconds} s")
            else:
                require(not self._in_log(lease), "lease_lives", f"{lease} is not found")
            if self._state != "holding" or self._lease != lease:
                return
            if not exists:
                self._release()
            elif renew:
                self._renewed_at = max(self._renewed_at, sent_at)
                self._record_hold()
                self._world.schedule.count("lease renewed")

        description = (
            f"receives a keepalive for {lease}" if renew else f"receives a TTL query for {lease}"
        )
        self._clients.send(host, description, start, done)

    def _in_log(self, lease: int) -> bool:
        """Returns whether the lease exists according to the committed log."""
        return self._world.reference.v3.store.leases.get(lease) is not None

    def _until(self) -> float:
        return self._renewed_at + TTL_SECONDS * SECOND / (1 + self._world.profile.skew)

    def _is_guaranteed(self) -> bool:
        """Returns whether the lease must still exist. A clock jump may end it early."""
        world = self._world
        return self._until() > world.scheduler.now and not world.schedule.counts["monotonic_jump"]

    def _record_hold(self) -> None:
        if self._is_guaranteed():
            lock = self._lock
            free = lock.holder in ("", self.name) or lock.until <= self._world.scheduler.now
            require(free, "lock_held_once", f"both {self.name} and {lock.holder} hold the lock")
            lock.holder, lock.until = self.name, self._until()

    def _release(self) -> None:
        self._state = "idle"
        if self._lock.holder == self.name:
            self._lock.holder = ""
