"""A wall clock that a replay drives, for a member or a gateway in this process.

Records with a TTL hold only for one timing. For example, a key with `ttl=0` is read before the next
tick removes it, and a remaining TTL is read within a certain second.
"""

import threading
import time
from contextlib import contextmanager
from unittest.mock import patch

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.v2_gateway import backend
from vard_http._api.v2_gateway.mirror import TreeMirror
from vard_http._replica.cycle import loop as raft_loop
from vard_http._statemachine.machine import ServerMachine
from vard_http._util import clocks
from vard_http.client.v3 import keys

TICK_SECONDS = 0.02

EXPIRY_LAG_NS = 50_000_000
"""Expiry sees a time that is this much earlier, so no key expires unless the clock advances."""


class DrivenClock:
    def __init__(self):
        self._now = int(time.time()) * 10**9
        self._expired_until = 0
        self._changed = threading.Condition()

    def time_ns(self):
        return self._now

    def advance(self, seconds):
        """Returns once the server has removed all keys that are due at the new time."""
        with self._changed:
            self._now += round(seconds * 1e9)
            assert self._changed.wait_for(lambda: self._expired_until == self._now, TIMEOUT_SECONDS)

    def note_nothing_due(self, now):
        with self._changed:
            self._expired_until = now
            self._changed.notify()


@contextmanager
def driven_clock(scenario):
    """Stops the wall clock for a timed scenario, and yields the function that passes a delay."""
    if not scenario.is_timed:
        yield time.sleep
        return
    clock = DrivenClock()
    due_commands = ServerMachine.due_commands
    plan_expiries = TreeMirror.plan_expiries
    grant = keys.grant

    def member_tick(machine, now, leader_seconds):
        cutoff = now - EXPIRY_LAG_NS
        if machine.store.cutoff(cutoff, 1) == cutoff:
            clock.note_nothing_due(now)
        return due_commands(machine, cutoff, leader_seconds)

    def gateway_tick(mirror, now):
        planned = None
        for planned in plan_expiries(mirror, now - EXPIRY_LAG_NS):
            yield planned
        if planned is None:
            clock.note_nothing_due(now)

    def grant_for_longer(seconds, **options):
        """A gateway's leases run on the real clock of its upstream."""
        return grant(seconds + 3600, **options)

    with (
        patch.object(clocks, "time_ns", clock.time_ns),
        patch.object(ServerMachine, "due_commands", member_tick),
        patch.object(raft_loop, "LEADER_TICK_INTERVAL_SECONDS", TICK_SECONDS),
        patch.object(TreeMirror, "plan_expiries", gateway_tick),
        patch.object(backend, "EXPIRY_INTERVAL_SECONDS", TICK_SECONDS),
        patch.object(keys, "grant", grant_for_longer),
    ):
        yield clock.advance
