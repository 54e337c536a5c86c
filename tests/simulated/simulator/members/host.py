"""A member's machine, with a service manager that restarts the member as systemd does."""

import asyncio
import math
import sys
from functools import partial

from tests.simulated.simulator.durability import Violation
from tests.simulated.simulator.system import disk
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.page_cache import PageCache
from tests.simulated.simulator.system.process import EPOCH, Machine, Process, System
from tests.simulated.simulator.system.releases import CURRENT

VARD_PORT = 8000

SLICE = "a slice"
STAGED = "staged rows"
REPLICATING = "replicating several entries"
RECEIVING = "receiving a snapshot"

REMOVED = "the member has been permanently removed"

TRUE_WARNINGS = ("incorrect password", "slow request")
"""A calm run has causes for these."""

_UNKNOWN_END = (0, math.inf)

COUNTED_EVENTS = (
    "snapshot taken",
    "snapshot installed",
    "a member has rejoined",
    "hash check passed",
)


def log_event(logger, level, event, fields):
    """Replaces `Logger._log`. An exception that the server logs is a bug."""
    process = System.running
    if level == "debug" or process.is_dead:
        return
    if fields.get("exc_info"):
        process.system.fail(sys.exception())
    text = " ".join([event, *(f"{key}={value}" for key, value in fields.items())])
    process.system.trace(process.machine.name, text)
    if isinstance(process.machine, Host):
        process.machine.on_log(level, event, fields)


class Host(Machine):
    def __init__(self, world, site, name, address, flags):
        super().__init__(world.system, name, address, world.choices.skew)
        self.world = world
        self.turn_times = world.choices.turn_times
        self.slice_ms = world.choices.slice_ms
        self.directory = world.root / address
        self.client_url = f"http://{address}:2379"
        self.peer_url = f"http://{address}:2380"
        self.flags = {
            "name": name,
            "data-dir": self.directory,
            "listen-client-urls": self.client_url,
            "advertise-client-urls": self.client_url,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "listen-vard-urls": f"tcp://{address}:{VARD_PORT}",
            "enable-v2": "true",
            "bcrypt-cost": 4,
            **flags,
        }
        if "standby-of" in flags:
            self.flags["takeover-client-urls"] = f"http://{address}:2479"
        self.release = CURRENT
        """The next start runs this."""
        self.reverts = site.reverts
        self.tokens = {}
        """Those that the member has seen issued, each with a time at which it was in use."""
        self.loaded_end = _UNKNOWN_END
        """The term and index of the last entry that the member has found on its disk."""
        self.process = None
        self.member = None
        self.has_real_time_clock = True
        """Without one, it boots with the same date every time."""
        self.is_enabled = False
        self.is_copy = False
        """If so, it runs beside the member whose disk it has, and no client uses it."""
        self.is_serving = False
        self.leaders_seen = 0
        """Counts each change of its leader, also to none."""
        self.advice = ""
        """Why the member has last exited or is waiting."""
        self.has_lost_data = False
        """True from an operator's mistake until the member serves again."""
        self.may_be_replaced = False
        """Its disk is back, but the request that it has made without one may still take effect."""
        self.old_disk = None
        """While the directory is an earlier image: "unnoticed" or "detected"."""
        self.volume = object()
        """Changes when the operator replaces the directory."""
        self.site = site
        self._task = None
        self._is_stopping = False
        self._rng = world.system.stream(f"service of {address}")
        world.machines.append(self)

    @property
    def branch(self):
        """Is the same for all members that must agree."""
        history = self.replica and self.replica.incarnation_id
        return (history, self.reverts) if history and not self.is_copy else self.member

    @property
    def replica(self):
        return self.member.replica if self.member and self.member.is_loaded else None

    def start(self):
        self.is_enabled = True
        self._start_if_enabled()

    def _start_if_enabled(self):
        if self.is_enabled and self.process is None and not self.site.is_retired:
            if not self.has_real_time_clock:
                self.clock.date += EPOCH - self.clock.time_ns(self.system.scheduler.now)
            self.process = process = Process(self)
            process.after_turn = self._after_turn
            process.on_write = partial(self.world.moments.reach, self)
            if self.world.choices.has_power_cuts:
                process.page_cache = PageCache(self.directory)
                process.files.append(process.page_cache.close)
            self._is_stopping = False
            self._task = process.create_task(self._main())
            self._task.add_done_callback(lambda _: self.kill_soon(process, "exits"))

    def _after_turn(self):
        replica = self.replica
        if replica is None:
            return
        self.world.invariants.check(self, replica)
        if replica.mvcc.revisions.staged:
            self.world.moments.reach(self, STAGED)
        if replica.is_leader and replica.raft.state.log.last_index > replica.commit_index + 3:
            self.world.moments.reach(self, REPLICATING)
        if replica.v3.staged is not None:
            self.world.moments.reach(self, RECEIVING)
        if replica.ready_handler.is_inside_command and not replica.is_writing:
            # Unless a slice takes time, nothing can happen between two.
            self.process.pause(self.slice_ms * SECOND // 1000)
            self.world.count("entry applied in slices")
            self.world.moments.reach(self, SLICE)
            self.world.read_between_slices(self)
            if replica.applied < replica.raft.state.log.configuration_index <= replica.commit_index:
                self.world.count("change behind a sliced entry")

    def stop(self):
        """Kills the member, and keeps it down."""
        self.is_enabled = False
        self.advice = ""
        self.kill()

    def terminate(self):
        if self.is_serving and not self._is_stopping:
            self._is_stopping = True
            self.process.call_soon(self._task.cancel)

    def kill_soon(self, process, how):
        """Is for code that runs within `process`."""
        self.system.scheduler.after(0, lambda: self.process is process and self.kill(how))

    def kill(self, how="is killed", *, loses_power=False):
        process = self.process
        if process is None:
            return
        self.system.trace(self.name, how)
        self.check_tasks()
        self.process = self.member = None
        self.is_serving = False
        process.kill()
        disk.abandon_files(process, self.directory, loses_power=loses_power)
        longest = self.world.choices.downtime_ms * SECOND // 1000
        # A member that has exited would mostly exit again, which takes long to simulate.
        downtime = self._rng.randrange(longest // 20, 2 * SECOND if self.advice else longest)
        self.system.scheduler.after(downtime, self._start_if_enabled)

    def check_tasks(self):
        """A background job that has raised would otherwise end in silence."""
        for task in [self._task, *(self.member._tasks if self.member else ())]:
            if task.done() and not task.cancelled() and task.exception():
                self.system.fail(task.exception())

    def set_disk(self, image):
        self.stop()
        self.flags.pop("force-new-cluster", None)  # As the manual says for another directory.
        self.old_disk = None
        self.volume = object()
        disk.write_image(self.directory, image)

    def on_login(self, token, index):
        if index > self.loaded_end[1]:
            self.tokens[token] = self.world.seconds

    def on_log(self, level, event, fields):
        self.world.moments.reach(self, event)
        is_false = level != "info" and event not in TRUE_WARNINGS and self.world.is_calm
        if is_false and self.site in self.world.sites:
            self.system.fail(Violation(f"no_false_warning: {self.name}: {event} {fields}"))
        self.leaders_seen += event == "leader"
        if event in COUNTED_EVENTS:
            self.system.counts[event] += 1
        if event == "this member has no usable data and is waiting":
            self.advice = fields["reason"]
        elif "advice" in fields and not self.is_serving:
            self.advice = fields["advice"]
        elif event == "joining the cluster":
            self.advice = ""
            self.old_disk = None
        elif event.startswith("forcing a new cluster"):
            self.on_forced()

    def on_forced(self):
        self.world.operator.on_forced(self)

    def on_error(self, error, module):
        self.world.invariants.check_exit(self, error, module)

    async def _main(self):
        """Is `server.standalone.run_member`, without what would affect the real process."""
        module = self.release.module
        arguments = [f"--{name}={value}" for name, value in self.flags.items()]
        self.member = module("_server.member").Member(module("_config").load(arguments, {}))
        while True:
            try:
                await self._run(self.member)
            except module("_cli.main")._FATAL_ERRORS as error:
                self.on_error(error, module)
                self.member = self.member.successor(error)
                if self.member is not None:
                    continue
                self.advice = str(error)
                self.system.trace(self.name, self.advice)
            else:
                self.advice = REMOVED
                self.is_enabled = False
            return

    async def _run(self, member):
        self.tokens = {}
        self.loaded_end = _UNKNOWN_END
        try:
            member.bind()
            await member.answer_probes()
            await member.discover()
            await member.load_in_thread()
            self.loaded_end = member.replica.log_end[::-1]
            self.world.monitor.attach(self)
            if await member.serve():
                self.is_serving = True
                self.has_lost_data = False
                self.advice = ""
                await asyncio.shield(member.finished)
        finally:
            self.is_serving = False
            self.check_tasks()
            await member.stop()
