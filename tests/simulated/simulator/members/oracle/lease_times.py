"""A lease lasts for its TTL from when an acknowledged grant or keepalive was sent."""

import math

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.system.clock import SECOND

LATE_SECONDS = 3
"""Without faults, a lease ends at most this long after its TTL."""


class LeaseTimes:
    """A response can arrive after the expiry that it contradicts, so both are recorded."""

    def __init__(self, world):
        self._world = world
        self._earliest_ends = {}
        self._latest_ends = {}
        self._ends = {}

    @property
    def _now(self):
        return self._world.system.scheduler.now / SECOND

    def renewed(self, branch, lease, sent_at):
        key = (branch, lease)
        skew = self._world.choices.skew
        end = sent_at / SECOND + lease.ttl / (1 + skew)
        self._earliest_ends[key] = max(end, self._earliest_ends.get(key, 0))
        self._latest_ends[key] = self._now + (lease.ttl + LATE_SECONDS) / (1 - skew)
        self._check_end(key, self._ends.get(key, math.inf))
        self._world.count("lease renewed")

    def expired(self, branch, lease):
        key = (branch, lease)
        self._ends[key] = self._now
        self._check_end(key, self._now)
        if self._world.choices.calm:
            late = self._now - self._latest_ends.get(key, math.inf)
            require(late <= 0, "leases_expire", f"{late} s late")
        self._world.count("lease expired")

    def earliest_end(self, branch, lease):
        return self._earliest_ends.get((branch, lease), 0)

    def check_remaining(self, lease, seconds, earliest_end):
        """`earliest_end` is from before the request. A new leader adds an election timeout."""
        choices = self._world.choices
        least = (earliest_end - self._now) * (1 - choices.skew) - 1
        if self._world.has_clock_jumps:
            least = 0
        is_right = max(0, least) <= seconds <= lease.ttl + choices.election_ms / 1000
        require(is_right, "lease_lives", f"{seconds} of {lease.ttl} s left, at least {least}")

    def _check_end(self, key, end):
        early = self._earliest_ends.get(key, 0) - end
        has_jumped = self._world.system.counts["monotonic_jump"]
        require(early <= 0 or has_jumped, "lease_lives", f"it has ended {early} s early")
