"""The base of all scripted cases: what a case is, the steps that cases share, and their runner.

A case sets up a state that random actions reach too rarely, and checks what follows. The seed still
chooses the schedule, the members' roles and the data. `run.play_case` plays one case in a new
world:

    async def lose_leader(script):
        script.site.start()
        await script.until_settled()
        old = script.leader
        with script.cut_off(old):
            await until(lambda: script.leader is not old, seconds=5)

    play_case(Case("lose_leader", lose_leader, "members:size=3,kill"), seed=0)
"""

import asyncio
import contextlib
import sqlite3
from collections.abc import Awaitable, Callable
from itertools import groupby
from typing import NamedTuple
from unittest.mock import patch

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.clients.driver import all_rounds
from tests.simulation.members.nemesis import links_between, reset_peer_connections
from tests.simulation.system.clock import SECOND
from vard_http.pb import administration as admin

PATIENCE_SECONDS = 20
"""How long `until` waits by default. A member's longest deliberate wait is half as long."""

POLL_SECONDS = 0.02


async def until(is_done, guarantee="liveness", *, seconds=PATIENCE_SECONDS, describe=None):
    """Waits until `is_done()` is true, and reports `guarantee` as violated after `seconds`.

    `describe` returns the details for that report.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not is_done():
        if now() > deadline:
            details = describe() if describe else is_done.__qualname__
            require(False, guarantee, f"not within {seconds} s: {details}")
        await asyncio.sleep(POLL_SECONDS)


async def attempt(*jobs):
    """Runs the jobs together, and ignores requests that fail."""
    with contextlib.suppress(Failed):
        await all_rounds(*jobs)


class Script:
    """Holds the state that a series of cases shares, and offers the steps that they have in common.

    Each case gets the script as its argument. A subclass adds steps, and overrides `set_up`,
    `run_case` and `tear_down` for what its cases need around them.
    """

    def __init__(self, world, rng):
        self.world = world
        self.rng = rng
        self.site = world.site
        """The cluster to which the steps below refer."""

    async def set_up(self):
        """Runs before the first case."""

    async def run_case(self, case):
        """Runs one case."""
        await case.function(self)

    async def tear_down(self):
        """Runs after the last case."""

    def shuffled(self, *items):
        """Returns the items as a list, in an order that the seed chooses."""
        return self.rng.sample(items, len(items))

    # The members

    @property
    def hosts(self):
        return self.site.hosts

    @property
    def leader(self):
        """The serving leader with the latest term, or any serving member during an election."""
        leaders = [each for each in self.site.leaders if each.is_serving]
        return max(leaders or [self.site.any_host()], key=lambda each: each.replica.term)

    @property
    def followers(self):
        """All hosts except `leader`, including those that are down."""
        leader = self.leader
        return [each for each in self.hosts if each is not leader]

    async def until_settled(self):
        """Waits until all members serve, follow one leader, and have applied its log."""

        def is_settled():
            if not all(each.is_serving for each in self.hosts):
                return False
            leader = self.leader.replica
            position = (leader.me, leader.log_end[0])
            return all(
                (each.replica.leader, each.replica.applied) == position for each in self.hosts
            )

        await until(is_settled)

    async def move_leader(self, successor=None):
        """Asks the leader to hand over to `successor`, or to any follower. That may fail."""
        successor = successor or self.rng.choice(self.followers)
        request = admin.MoveLeaderRequest(successor.replica.me)
        await attempt(self.world.api.call(self.leader, "Maintenance/MoveLeader", request))

    # Faults that last for a `with` block

    @contextlib.contextmanager
    def blocked(self, links):
        """Blocks a set of one-way links, each a pair of the sender's and the receiver's address."""
        network = self.world.system.network
        network.blocked |= links
        yield
        network.blocked -= links

    @contextlib.contextmanager
    def cut_off(self, host):
        """Resets and blocks the connections between `host` and its peers. Clients reach it."""
        reset_peer_connections(self.world, host)
        with self.blocked(links_between([host], self.hosts)):
            yield

    @contextlib.contextmanager
    def slow_disks(self, hosts, seconds):
        """Makes each commit of these hosts take twice `seconds`, half before it takes effect."""
        with contextlib.ExitStack() as stack:
            for host in hosts:
                stack.enter_context(patch.object(host, "write_times", (int(seconds * SECOND),)))
            yield

    def full_disk(self, host):
        """Makes each commit of `host` fail for lack of space."""
        self.world.may_lack_space = True
        return patch.object(host, "disk_error", sqlite3.SQLITE_FULL)


class Case(NamedTuple):
    """One scripted case, which can run alone in a new world."""

    name: str
    """Identifies the case in traces and as the ID of its test."""
    function: Callable[[Script], Awaitable[None]]
    """Plays the case, given an instance of `script`."""
    profile: str
    """Chooses the world, as for `Choices`."""
    script: type[Script] = Script


async def run_cases(world, cases):
    """Runs the cases in their order. Consecutive ones of one script share an instance of it."""
    rng = world.system.stream("script")
    for script_class, group in groupby(cases, key=lambda case: case.script):
        script = script_class(world, rng)
        await script.set_up()
        for case in group:
            world.system.trace("all", f"case {case.name}")
            await script.run_case(case)
            world.count("scripted case")
        await script.tear_down()
