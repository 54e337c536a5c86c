"""Plays one bad day, ends it by following the advice, and checks these guarantees.

| name | guarantee |
| --- | --- |
| `success_loses_nothing` | Status 0 without --force means that every acknowledged write is there. |
| `one_side_accepts_writes` | Without --force, the source accepts none once the target has. |
| `revisions_rise` | The target's revisions are above all that the source had acknowledged. |
| `status_is_true` | "Promoted" accepts writes, and "outdated" has none that the other lacks. |
| `advice_ends_well` | One side serves in the end, and it has the later writes. |

A client tries to write to both sides after every event. The manual states one exception, which
applies here too: nothing keeps an etcd from accepting writes if somebody disarms it after it has
been replaced, or before it is released.
"""

import asyncio
from typing import NamedTuple

from tests.simulated.simulator.bad_days.procedures import END, PROCEDURES
from tests.simulated.simulator.bad_days.scene import WAIT_SECONDS, Scene, missing_at, store_of
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.releases import CURRENT, last_release

VICTIMS = ("vardctl", "leader", "target", "source")

EVENTS = (
    *(f"{fault}-{victim}" for victim in VICTIMS for fault in ("kill", "pause", "cut", "return")),
    *("disarm-source", "disarm-target", "hour", "repeat", "advice"),
)
"""A victim returns from its fault. Without one, it is restarted with its old settings."""

_FAULT_SECONDS = 1.2
"""A fault outlasts the gap that the watch of a fence tolerates, which is a stated limit."""

_DISARM_SECONDS = 0.3
"""For the same reason, a disarm does not fall into the last tenth of a second before a stop."""

_HOUR_SECONDS = WAIT_SECONDS + 3
"""All deadlines pass in this time. The dates advance by the rest of the hour."""

_PROFILE = "members:size=1,skew_percent=0,budget_percent=0,kill"
_ROUNDS_OF_ADVICE = 8
_NANOSECONDS_PER_HOUR = 3600 * 10**9
_MAX_SIMULATOR_EVENTS = 2_000_000


class BadDay(NamedTuple):
    procedure: str
    step: str
    events: tuple[str, ...] = ()
    seed: int = 0
    """Chooses the schedule. With an odd one, both sides have three members."""

    def __str__(self):
        return f"{self.procedure}:{self.step}:{','.join(self.events)}:{self.seed}"

    @classmethod
    def parse(cls, text):
        procedure, step, events, seed = text.split(":")
        return cls(procedure, step, tuple(filter(None, events.split(","))), int(seed))


class Outcome(NamedTuple):
    failure: str
    """Is empty if all guarantees have held."""
    state: tuple
    """Summarizes the situation after the last event. Equal ones have the same continuations."""
    next_events: tuple[str, ...]
    trace: str


def play(day, *, uses_last_release=False):
    """Plays a bad day in a new world, and returns its outcome."""
    releases = (CURRENT, last_release()) if uses_last_release else (CURRENT,)
    with simulated_world(_PROFILE, day.seed, Schedule(), releases) as (world, run):
        world.system.max_steps = _MAX_SIMULATOR_EVENTS
        player = _Player(world, releases[-1], day)
        failure = ""
        try:
            run(player.play())
        except Exception as error:
            failure = f"{type(error).__name__}: {error}"
        trace = "\n".join(world.system.lines).replace(str(world.root), "")
        return Outcome(failure, player.state, player.next_events, trace)


class _Player:
    def __init__(self, world, release, day):
        self.state = ()
        self.next_events = ()
        self._world = world
        self._day = day
        kind = PROCEDURES[day.procedure]
        sizes = [3, 3] if day.seed % 2 else [kind.min_source_size, 1]
        if any(event.endswith("leader") for event in day.events):
            sizes[not kind.has_clustered_source] = 3
        self._scene = scene = Scene(world, release, *sizes)
        self._terminal = scene.terminal
        self._procedure = kind(scene, world.system.stream(f"operator of {day}"))
        self._procedure.on_status = self._check_status
        self._procedure.on_give_up = self._check_given_up
        self._clustered = scene.source if kind.has_clustered_source else scene.target
        self._first_write = 0
        self._promised = []
        """The writes that a status of 0 has promised."""
        self._discarded = []
        """The writes of a target that had diverged, and that the operator has given up."""
        self._was_forced = False
        self._has_diverged = False
        """Somebody has disarmed an etcd that must not serve."""
        self._unread = None
        """The last run whose message the operator has not acted on."""
        self._last_seen = {}

    async def play(self):
        terminal = self._terminal
        await self._procedure.set_up()
        self._first_write = len(self._scene.writes)
        terminal.on_exit = self._on_exit
        terminal.held_step = self._day.step
        first = self._procedure.start()
        await until(lambda: terminal.is_holding or first.is_dead, poll_seconds=0.005)
        require(terminal.is_holding != (self._day.step == END), "steps_are_reached", first.output)
        await self._write()
        for event in self._day.events:
            if event in self._possible_events():
                self._world.system.trace("event", event)
                await self._apply(event)
                await self._write()
        self.state = self._summarize()
        self.next_events = self._possible_events()
        await self._end()

    # Events

    def _hosts(self, victim):
        if victim == "leader":
            return self._clustered.leaders[:1]
        return getattr(self._scene, victim).hosts

    def _is_running(self, victim):
        if victim == "vardctl":
            return bool(self._terminal.running)
        return any(host.process for host in self._hosts(victim))

    def _possible_events(self):
        """Leaves out a second fault of one victim, except for a kill, and what has no victim."""
        faults = self._scene.faults

        def is_possible(event):
            action, _, victim = event.partition("-")
            if action == "return":
                has_data = victim != "vardctl" and any(
                    host.directory.exists() for host in self._hosts(victim)
                )
                return victim in faults or has_data
            if action == "disarm":
                store = store_of(getattr(self._scene, victim))
                return bool(store and store.alarms.raised)
            if action == "kill":
                return self._is_running(victim) and (victim != "leader" or victim not in faults)
            return not victim or (self._is_running(victim) and victim not in faults)

        return tuple(filter(is_possible, EVENTS))

    async def _apply(self, event):
        action, _, victim = event.partition("-")
        if action == "disarm":
            await self._disarm(getattr(self._scene, victim))
        elif action == "return":
            await self._return(victim)
        elif victim:
            self._begin_fault(action, victim)
            await asyncio.sleep(_FAULT_SECONDS)
        elif action == "hour":
            self._terminal.is_holding = False
            for machine in (*self._world.machines, self._terminal.machine):
                machine.clock.date += _NANOSECONDS_PER_HOUR
            await asyncio.sleep(_HOUR_SECONDS)
        else:
            await self._let_commands_end()
            if action == "repeat":
                await self._procedure.finish(self._procedure.start())
            else:
                await self._follow_advice()

    def _begin_fault(self, action, victim):
        scene = self._scene
        runs = self._terminal.running
        hosts = [self._terminal.machine] if victim == "vardctl" else self._hosts(victim)
        if action == "cut":
            scene.cut_off(victim, hosts)
        elif action == "pause":
            scene.pause(victim, runs if victim == "vardctl" else [host.process for host in hosts])
        elif victim == "vardctl":
            for run in runs:
                run.kill()
            self._terminal.is_holding = False
            scene.end_fault(victim)
        else:
            for host in hosts:
                host.stop()
            scene.end_fault(victim)
            scene.kill(victim, hosts)

    async def _return(self, victim):
        if victim not in self._scene.faults:
            self._scene.kill(victim, self._hosts(victim))
        self._scene.end_fault(victim)
        await asyncio.sleep(_FAULT_SECONDS)

    async def _disarm(self, site):
        scene = self._scene
        is_etcd = site is self._procedure.etcd
        if is_etcd and self._must_not_serve(site):
            self._has_diverged = True  # The request may take effect even without a response.
        await scene.disarm(site, as_etcd=is_etcd)
        await scene.write(site)
        await asyncio.sleep(_DISARM_SECONDS)

    def _must_not_serve(self, etcd):
        if etcd is self._scene.target:
            return self._procedure.progress[0] not in ("releasing", "done")
        return self._observe(self._scene.target)[0] == "promoted"

    async def _let_commands_end(self):
        self._terminal.is_holding = False
        if self._scene.faults.get("vardctl", ("",))[0] != "paused":
            for run in self._terminal.running:
                await self._procedure.finish(run)

    async def _follow_advice(self):
        run, self._unread = self._unread, None
        if not (run and await self._procedure.follow(run.output, self._scene.target)):
            await self._procedure.investigate()

    # Observations

    def _observe(self, site):
        """Returns a side's phase, whether it has an alarm, and whether it lacks a write."""
        if store := store_of(site):
            self._last_seen[site] = (
                store.standby and str(store.standby.phase),
                bool(store.alarms.raised),
                bool(missing_at(site, self._scene.writes)),
            )
        return self._last_seen.get(site, (None, False, True))

    def _summarize(self):
        scene = self._scene
        runs = self._terminal.runs
        last_words = self._unread.lines[-1:] if self._unread else []
        return (
            self._day.procedure,
            (self._terminal.running and self._day.step) or None,
            self._terminal.is_holding,
            tuple(sorted((victim, fault) for victim, (fault, _) in scene.faults.items())),
            tuple((bool(store_of(site)), self._observe(site)) for site in scene.sides),
            self._is_watched(),
            self._procedure.progress,
            tuple("".join(filter(str.isalpha, line))[:40] for line in last_words),
            (bool(self._promised), self._was_forced, self._has_diverged, runs[-1].status == 0),
        )

    def _is_watched(self):
        for host in self._scene.target.leaders:
            progress = getattr(getattr(host.member, "_standby", None), "_progress", None)
            if watch := getattr(progress, "fence_watch", None):
                return watch.is_unbroken(host.process.time())
        return False

    # Checks

    def _on_exit(self, run):
        if "status" not in run.arguments:
            self._unread = run
        moves = {"takeover", "hand-back"} & {*run.arguments}
        if run.status == 0 and moves and not self._is_exempt():
            self._promised = [each for each in self._scene.writes if each not in self._discarded]

    def _is_exempt(self):
        # A --force that was refused excuses nothing.
        if store := store_of(self._scene.target):
            self._was_forced |= bool(store.revisions.bumped_to)
        return self._was_forced or (
            self._has_diverged and self._procedure.etcd is self._scene.source
        )

    async def _write(self):
        scene = self._scene
        accepting = await scene.accepting_sides()
        for site in scene.sides:
            self._observe(site)
        self._check_writes()
        return accepting

    def _check_writes(self):
        scene = self._scene
        writes = scene.writes[self._first_write :]
        moved = next((write for write in writes if write.site is scene.target), None)
        if moved is None:
            return
        position = scene.writes.index(moved)
        if not (self._is_exempt() or self._has_diverged):
            late = [write[:2] for write in scene.writes[position:] if write.site is scene.source]
            require(not late, "one_side_accepts_writes", late)
        # A leader that does not serve yet may still be applying its log.
        if self._promised and any(host.is_serving for host in scene.target.leaders):
            lost = missing_at(scene.target, self._promised)
            require(not lost, "success_loses_nothing", lost)
        if not self._has_diverged:
            seen = max(write.revision for write in scene.writes[:position])
            require(moved.revision > seen, "revisions_rise", f"{moved.revision} follows {seen}")

    async def _check_status(self, site, run):
        if run.status == 0 and "promoted" in run.lines[0]:
            require(await self._scene.write(site), "status_is_true", "it rejects writes")
        if "outdated" in run.output:
            # The status may be as old as the standby's last look at the other side.
            await asyncio.sleep(1)
            if "outdated" in (await self._procedure.finish(self._repeat(run))).output:
                theirs = [write for write in self._scene.writes if write.site is not site]
                lacking = missing_at(site, theirs)
                require(not lacking, "status_is_true", f"the outdated side alone has {lacking}")

    def _check_given_up(self, site):
        """Holds even after a disarm: a target that alone has accepted writes since then stays."""
        scene = self._scene
        sides = [write.site for write in scene.writes[self._first_write :]]
        if site is scene.target and site in sides:
            has_diverged = scene.source in sides[sides.index(site) :]
            require(has_diverged, "advice_ends_well", "the side with the later writes is given up")
            self._discarded = [write for write in scene.writes if write.site is site]

    def _repeat(self, run):
        return self._terminal.start(*run.arguments)

    async def _end(self):
        """Ends the faults, but leaves a source that is down to the advice."""
        scene = self._scene
        self._world.system.trace("all", "the faults end")
        self._terminal.is_holding = False
        if scene.faults and self._terminal.running:
            await asyncio.sleep(_FAULT_SECONDS)
        had_faults = bool(scene.faults)
        for victim, (fault, _) in list(scene.faults.items()):
            if (victim, fault) != ("source", "killed"):
                scene.end_fault(victim)
        await self._let_commands_end()
        if had_faults:
            await asyncio.sleep(_FAULT_SECONDS)  # A side that has returned needs an election.
        for _ in range(_ROUNDS_OF_ADVICE):
            if len(accepting := await self._write()) == 1:
                await self._check_survivor(accepting[0])
                return
            await asyncio.sleep(_FAULT_SECONDS)
            await self._follow_advice()
        require(False, "advice_ends_well", f"{len(accepting)} sides accept writes")

    async def _check_survivor(self, site):
        scene = self._scene
        if "standby-of" in site.hosts[0].flags:
            await self._procedure.ask_status(site)
        if self._has_diverged:
            return  # Each side may have writes of its own, and the messages say so.
        writes = scene.writes
        if self._is_exempt():
            writes = [max(writes, key=lambda write: write.revision)]
        lost = missing_at(site, writes)
        require(not lost, "advice_ends_well", f"the side that serves lacks {lost}")
