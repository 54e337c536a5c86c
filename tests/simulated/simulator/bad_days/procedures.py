"""The operator's procedures: the command of each, its steps, and what to do on each advice.

The operator knows only what the commands print, and what the manual says about a failure.
"""

import asyncio
from itertools import zip_longest

from tests.simulated.simulator.bad_days.scene import WAIT_SECONDS, store_of, urls_of
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.members.standby.hand_backs import restore_with_fence
from tests.simulated.simulator.system.releases import CURRENT

END = "end"
"""At this step, the command has exited."""

_COMMAND_SECONDS = 60


class Procedure:
    """Is the base of the procedures."""

    steps = ()
    is_source_lost = False
    min_source_size = 1
    has_clustered_source = False
    """If so, the events that need a leader among three members concern the source."""

    def __init__(self, scene, rng):
        self.scene = scene
        self.rng = rng
        self.terminal = scene.terminal
        self.source = scene.source
        self.target = scene.target
        self.has_stopped = set()
        """The sides that the operator has given up on advice."""
        self.on_status = None
        """Gets each side whose status was asked for, and that run."""
        self.on_give_up = None
        """Gets each side that the operator is about to give up."""

    @property
    def etcd(self):
        """The side that stands in for etcd, whose alarms anybody can disarm."""
        return self.source

    @property
    def progress(self):
        """What the command has recorded outside the clusters."""
        return None

    async def set_up(self):
        await self._follow(self.target, self.source)

    def start(self):
        """Starts the procedure's command, and returns the run."""
        raise NotImplementedError

    async def follow(self, advice, site):
        """Does what a message about `site` says, and returns whether it says anything."""
        other = self.scene.other(site)
        if "stop this cluster" in advice:
            self._give_up(site)
        elif "stop it" in advice and "old source" in advice:
            self._give_up(other)
        elif "back up both clusters" in advice:
            self._give_up(min(site, other, key=lambda each: store_of(each).revisions.revision))
        elif "start the source" in advice and self.is_source_lost:
            await self.finish(self._force())
        elif "start the source" in advice:
            await self._bring_back("source", self.source)
        elif "start the standby's other members" in advice:
            self.scene.end_fault("leader")
        elif "`etcdctl alarm disarm` on the source" in advice:
            await self.scene.disarm(self.source, as_etcd=True)
        elif "repeat `vardctl standby takeover`" in advice or "finish with `vardctl" in advice:
            await self.finish(self._take_over(self.target, "stop"))
        else:
            return False
        return True

    async def investigate(self):
        """Acts without a message, as the manual says: it asks each standby for its status."""
        for site in self.scene.sides:
            if "standby-of" in site.hosts[0].flags and site not in self.has_stopped:
                run = await self.ask_status(site)
                if await self.follow(run.output, site):
                    return

    async def ask_status(self, site):
        run = await self.finish(self._vardctl(site, "status"))
        await self.on_status(site, run)
        return run

    async def finish(self, run):
        await until(lambda: run.is_dead, "commands_end", seconds=_COMMAND_SECONDS)
        return run

    def _vardctl(self, site, *arguments):
        return self.terminal.start("--endpoints", urls_of(site), "standby", *arguments)

    def _take_over(self, standby, script):
        async def stop():
            await self.terminal.reach("before-stop")
            await self._stop(self.scene.other(standby))
            await self.terminal.reach("after-stop")
            return 0

        async def fail():
            return 1

        self.terminal.scripts |= {"stop": stop, "false": fail}
        options = ("--yes", "--discard-v2", f"--wait={WAIT_SECONDS}", "--stop-source", script)
        return self._vardctl(standby, "takeover", *options)

    async def _stop(self, site):
        """Is the work of --stop-source."""
        site.stop()

    def _force(self):
        return self._vardctl(self.target, "promote", "--force", "--yes")

    def _give_up(self, site):
        self.on_give_up(site)
        self.has_stopped.add(site)
        site.stop()

    async def _bring_back(self, victim, site):
        self.scene.end_fault(victim)
        await self.scene.start(site)

    async def _follow(self, standby, source):
        for host in standby.hosts:
            host.flags["standby-of"] = urls_of(source)
            host.flags["takeover-client-urls"] = f"http://{host.address}:2479"
        standby.start()
        await self.scene.start(source)
        await self.scene.write(source)
        await self.scene.until_following(standby)

    async def _swap(self, standby):
        await self._follow(standby, self.scene.other(standby))
        run = await self.finish(self._take_over(standby, "stop"))
        require(run.status == 0, "calm_takeovers_succeed", run.output)


class Takeover(Procedure):
    steps = (
        *("before-check", "before-prepare", "before-fence", "after-fence"),
        *("before-stop", "after-stop", "after-finish", END),
    )

    def start(self):
        return self._take_over(self.target, "stop")


class GracefulTakeover(Takeover):
    """Stops the three members of the source one after another, with SIGTERM."""

    steps = ("after-first-stop", "after-second-stop")
    min_source_size = 3

    async def _stop(self, site):
        for host, step in zip_longest(site.hosts, self.steps):
            host.is_enabled = False
            host.terminate()
            await until(lambda host=host: not host.process, "stops_end", seconds=_COMMAND_SECONDS)
            if step:
                await self.terminal.reach(step)


class Abort(Procedure):
    """Aborts a takeover whose `vardctl` was killed once the source was drained."""

    steps = ("before-abort", "after-abort", END)

    async def set_up(self):
        await super().set_up()
        self.terminal.held_step = "before-stop"
        run = self._take_over(self.target, "stop")
        await until(lambda: self.terminal.is_holding)
        run.kill()
        self.terminal.is_holding = False

    def start(self):
        return self._vardctl(self.target, "abort")


class Force(Procedure):
    """Promotes the standby of a source that is lost, with a write that the standby lacks."""

    steps = ("before-check-force", "before-force", END)
    is_source_lost = True

    async def set_up(self):
        await super().set_up()
        await self._lose_source()

    async def _lose_source(self):
        self.scene.cut_off("source", self.source.hosts)
        await self.scene.write(self.source)
        self.source.stop()
        await asyncio.sleep(1.5)  # The standby gives up the connection that has the write.
        self.scene.end_fault("source")

    def start(self):
        return self._force()

    async def investigate(self):
        await super().investigate()
        if not any(host.process for host in self.source.hosts):
            await self.finish(self._force())


class ForceAfterSwaps(Force):
    """Begins with two sites of vard_http that have swapped roles and back."""

    steps = (END,)

    async def set_up(self):
        await self._swap(self.target)
        await self._swap(self.source)
        await self._follow(self.target, self.source)
        await self._lose_source()


class HandBack(Procedure):
    """The source is the old cluster. A cluster that is restored with its fence is the etcd."""

    steps = (
        *("before-fence", "after-fence", "before-restore", "before-stop", "before-start"),
        *("after-start", "before-removal", "after-removal", END),
    )
    has_clustered_source = True

    def __init__(self, scene, rng):
        super().__init__(scene, rng)
        self._file = new_path(scene.world)
        journal_module = scene.release.module("_standby.hand_back.journal")
        self._journal = journal_module.Journal(self._file)
        self._is_restored = False
        for host in self.target.hosts:
            host.release = CURRENT

    @property
    def etcd(self):
        return self.target

    @property
    def progress(self):
        record = self._journal.read()
        return record and record.step, self._is_restored

    async def set_up(self):
        await self.scene.start(self.source)
        await self.scene.write(self.source)

    def start(self):
        self.terminal.scripts["switch"] = self._switch
        options = ("--yes", f"--wait={WAIT_SECONDS}", "--to", urls_of(self.target))
        return self._vardctl(self.source, "hand-back", str(self._file), *options, "--switch=switch")

    async def _switch(self):
        for step, action in (
            ("before-restore", self._restore),
            ("before-stop", self.source.stop),
            ("before-start", self.target.start),
        ):
            await self.terminal.reach(step)
            action()
        await self.terminal.reach("after-start")
        return 0

    def _restore(self):
        restore_with_fence(self.target, self._file)
        self._is_restored = True

    async def follow(self, advice, site):
        if "the hand-back is undone" in advice:
            self._give_up(self.target)
            await self._bring_back("source", self.source)
        elif "keep it, leave the old cluster" in advice:
            self._journal.path.unlink(missing_ok=True)
        elif "stop it, which loses" in advice or "stop it first" in advice:
            self._give_up(self.target)
            await self.finish(self.start())
        elif "To finish it, stop the old" in advice and self.rng.random() < 0.5:
            if not self._is_restored:
                self._restore()
            await self._repeat_with(self.target)
        elif "stop etcd and start the old" in advice or "stop etcd, start the old" in advice:
            await self._repeat_with(self.source)
        elif "Start it, and keep the old cluster stopped" in advice:
            await self._repeat_with(self.target)
        else:
            return False
        return True

    async def _repeat_with(self, site):
        self.scene.other(site).stop()
        await self._bring_back("source" if site is self.source else "target", site)
        await self.finish(self.start())

    async def investigate(self):
        """Repeats an interrupted command. Otherwise it starts the side that should serve."""
        if "standby-of" in self.source.hosts[0].flags:
            await self.ask_status(self.source)
        step, _ = self.progress
        if step == "done" or (step is None and self._file.exists()):
            await self._bring_back("target", self.target)
        elif step is None:
            await self._bring_back("source", self.source)
        else:
            await self.finish(self.start())


class HandBackAfterTakeover(HandBack):
    """The old cluster is a promoted standby, which has a status."""

    steps = ("after-fence", END)

    async def set_up(self):
        etcd, self.scene.target = self.target, self.scene.new_site("first", "127.0.6", 1)
        await self._swap(self.source)
        self.scene.target = etcd


PROCEDURES = {
    "takeover": Takeover,
    "graceful-takeover": GracefulTakeover,
    "abort": Abort,
    "force": Force,
    "force-after-swaps": ForceAfterSwaps,
    "hand-back": HandBack,
    "hand-back-after-takeover": HandBackAfterTakeover,
}
