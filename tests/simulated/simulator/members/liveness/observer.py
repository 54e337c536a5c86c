"""Sends writes through every member, and records them with the events that may explain a gap."""

import asyncio
from typing import NamedTuple

from tests.simulated.simulator.members.api import Failed
from vard_http._protobuf.messages import PutRequest

WRITE_INTERVAL_SECONDS = 0.9
"""Each member gets a small write at this interval, whether or not the earlier ones have ended."""

FLOOD_CLIENTS = 40
FLOOD_VALUE_BYTES = 4000
FLOOD_BACKLOG_BYTES = 8 * FLOOD_VALUE_BYTES
"""The limit on what waits for a disk is scaled down with the values, so that a flood exceeds it."""

_FAST_SECONDS = 0.1
_FLOOD_PAUSE_SECONDS = 4.0
"""A flood's client pauses after a fast response. To saturate fast disks would take too long."""


class Write(NamedTuple):
    member: str
    sent: float
    ended: float
    has_succeeded: bool


class Failure(NamedTuple):
    """A member has crashed or paused."""

    time: float
    member: str
    leader: str | None


class Transfer(NamedTuple):
    """A leader has decided by itself to transfer its leadership."""

    time: float
    followers: frozenset[str]
    """The members that it was in contact with, and itself."""


class Observer:
    """Its times are seconds since its creation. `hosts` maps letters to machines."""

    def __init__(self, world, hosts):
        self.writes = []
        """The small writes, with either outcome."""
        self.acknowledged = []
        """When each write has succeeded, including those of a flood."""
        self.failures = []
        self.transfers = []
        self.elections = []
        """For each new term, when it was first seen, and whether it began with a transfer."""
        self._world = world
        self._hosts = hosts
        self._started = world.seconds
        self._term = max(host.replica.term for host in hosts.values() if host.replica)
        self._clients = []
        for host in hosts.values():
            world.patch.setattr(host, "on_log", self._watching_log(host))

    @property
    def now(self):
        return self._world.seconds - self._started

    @property
    def leader(self):
        """The letter of the leader with the latest term, or None."""
        terms = {
            member: host.replica.term
            for member, host in self._hosts.items()
            if host in self._world.site.leaders
        }
        return max(terms, key=terms.get, default=None)

    def start(self, flooded):
        """Starts the clients. Each of the members in `flooded` also gets many large writes."""
        jobs = [self._write_in_turn()]
        jobs += [self._flood(member) for member in sorted(flooded) for _ in range(FLOOD_CLIENTS)]
        self._clients = [self._world.spawn(job) for job in jobs]

    def stop(self):
        for task in self._clients:
            task.cancel()

    def record_failure(self, member):
        self.failures.append(Failure(self.now, member, self.leader))

    async def _write_in_turn(self):
        while True:
            for member in self._hosts:
                self._world.spawn(self._write(member))
                await asyncio.sleep(WRITE_INTERVAL_SECONDS / len(self._hosts))
            self._record_terms()

    async def _write(self, member):
        sent = self.now
        has_succeeded = await self.put(member, PutRequest(member.encode(), b"small"))
        self.writes.append(Write(member, sent, self.now, has_succeeded))

    async def _flood(self, member):
        request = PutRequest(b"flood", bytes(FLOOD_VALUE_BYTES))
        while True:
            sent = self.now
            await self.put(member, request)
            if self.now - sent < _FAST_SECONDS:
                await asyncio.sleep(_FLOOD_PAUSE_SECONDS)

    async def put(self, member, request):
        """Returns whether the write has succeeded."""
        host = self._hosts[member]
        if not host.is_serving:
            return False
        try:
            await self._world.api.call(host, "KV/Put", request)
        except Failed:
            return False
        self.acknowledged.append(self.now)
        self._world.count("write acknowledged")
        return True

    def _record_terms(self):
        replicas = [host.replica for host in self._hosts.values() if host.replica]
        latest = max(replicas, key=lambda replica: replica.term, default=None)
        while latest and self._term < latest.term:
            self._term += 1
            is_transfer = any(each.raft.state.transfer_term == self._term for each in replicas)
            self.elections.append((self.now, is_transfer))

    def _watching_log(self, host):
        on_log = host.on_log

        def record_transfers(level, event, fields):
            if event.startswith("transferring leadership"):
                self.transfers.append(Transfer(self.now, self._followers_of(host.replica)))
                self._world.count(event)
            on_log(level, event, fields)

        return record_transfers

    def _followers_of(self, leader):
        now = self._world.system.scheduler.now
        return frozenset(
            member
            for member, host in self._hosts.items()
            if host.is_serving and host.process.paused_until < now
            if (host.replica.leader, host.replica.term) == (leader.me, leader.term)
        )
