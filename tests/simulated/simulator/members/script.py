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

A *suite* is a named group of cases that can also follow each other in one world. `cases.py` lists
the suites that a profile or a focus can name.
"""

import asyncio
import contextlib
import inspect
import sqlite3
from collections import Counter
from collections.abc import Awaitable, Callable
from itertools import groupby
from typing import NamedTuple
from unittest.mock import patch

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.clients.driver import all_rounds
from tests.simulated.simulator.members.nemesis import links_between, reset_peer_connections
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf import administration as admin

PATIENCE_SECONDS = 20
"""How long `until` waits by default. A member's longest deliberate wait is half as long."""

POLL_SECONDS = 0.02


async def until(
    is_done,
    guarantee="liveness",
    *,
    seconds=PATIENCE_SECONDS,
    describe=None,
    poll_seconds=POLL_SECONDS,
):
    """Waits until `is_done()` is true, and reports `guarantee` as violated after `seconds`.

    `is_done` may be a coroutine function. `describe` returns the details for the report.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while True:
        outcome = is_done()
        if await outcome if inspect.iscoroutine(outcome) else outcome:
            return
        if now() >= deadline:
            details = describe() if describe else is_done.__qualname__
            require(False, guarantee, f"not within {seconds} s: {details}")
        await asyncio.sleep(poll_seconds)


async def attempt(*jobs):
    """Runs the jobs together, and ignores requests that fail."""
    with contextlib.suppress(Failed):
        await all_rounds(*jobs)


@contextlib.contextmanager
def blocked_links(world, links):
    """Blocks these pairs of a sender's and a receiver's address until the `with` block ends."""
    network = world.system.network
    network.blocked |= links
    try:
        yield
    finally:
        network.blocked -= links


class Script:
    """Holds the state that the cases of a run share, and offers their common steps.

    A subclass adds steps, and overrides `set_up`, `run_case` and `tear_down` for what its cases
    need around them.
    """

    uses_oracle = False
    """If so, the world's clusters run under the oracle, and its final checks follow the cases.

    Otherwise no member is running when the script begins.
    """

    def __init__(self, world, rng):
        self.world = world
        self.rng = rng
        self.site = world.site
        """The cluster to which the steps below refer."""

    async def set_up(self):
        """Runs before the first case."""

    async def run_case(self, case):
        """Runs one case, with the script as its argument."""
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

    def blocked(self, links):
        """Blocks a set of one-way links, each a pair of the sender's and the receiver's address."""
        return blocked_links(self.world, links)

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
    """Plays the case. `script.run_case` calls it, by default with the script as its argument."""
    profile: str
    """Chooses the world, as for `Choices`."""
    script: type[Script] = Script
    rounds: int = 1
    """How often a run plays the case. One that aims at a race may need several tries."""
    is_last: bool = False
    """If so, it follows the other cases of its script, which could not run after it."""

    @property
    def suite(self):
        """The part of the name before the dot."""
        return self.name.partition(".")[0]


def suite(name, script, functions, *, last=()):
    """Returns a case for each function, with a name such as `suite.function`.

    A function that is listed several times gets as many rounds. Those in `last` keep their order.
    """
    cases = []
    for function, rounds in Counter((*functions, *last)).items():
        full_name = f"{name}.{function.__name__.lstrip('_')}"
        profile = f"members:{full_name}"
        cases.append(Case(full_name, function, profile, script, rounds, function in last))
    return tuple(cases)


async def run_cases(world, cases):
    """Runs the cases in `world`. Consecutive ones with the same script share an instance of it."""
    rng = world.system.stream("script")
    uses_oracle = any(case.script.uses_oracle for case in cases)
    if uses_oracle:
        await world.start()
    for script_class, group in groupby(cases, key=lambda case: case.script):
        job = _run_script(script_class(world, rng), list(group))
        await (world.in_time(job) if uses_oracle else job)
    if uses_oracle:
        await world.finish()


async def _run_script(script, cases):
    """Runs the cases in an order that the seed chooses, between the set-up and the tear-down."""
    world = script.world
    rounds = [case for case in cases for _ in range(case.rounds)]
    ordered = script.shuffled(*(case for case in rounds if not case.is_last))
    ordered += [case for case in rounds if case.is_last]
    await script.set_up()
    for case in ordered:
        world.system.trace("all", f"case {case.name}")
        await script.run_case(case)
        world.count("scripted case")
        world.count(case.suite)
    await script.tear_down()
