"""A simulated process: an event loop with its machine's clocks, threads and connections."""

import asyncio
import math
import signal
import socket
from collections import Counter, deque
from contextlib import contextmanager
from itertools import count
from random import Random

from tests.simulated.simulator.durability import Violation
from tests.simulated.simulator.scheduler import Scheduler
from tests.simulated.simulator.system.clock import SECOND, LocalClock

EPOCH = 1_750_000_000 * 10**9  # Unix time in nanoseconds

MAX_STEP_SECONDS = 5
"""Code that takes this much processor time without yielding is in an endless loop."""


class System:
    """All machines of a run. The seams are global, so only one can run at a time."""

    running = None
    """The process whose code is being executed, or None within the simulator."""

    def __init__(self, seed):
        self.seed = seed
        self.scheduler = Scheduler()
        self.network = None
        self.processes = []
        """Dead ones stay, or the garbage collector would run their `finally` blocks at any time."""
        self.counts = Counter()
        self.lines = []
        self.failure = None
        self.max_steps = math.inf
        self.is_checking = True
        self.serials = count()

    def stream(self, name):
        return Random(f"{self.seed} {name}")

    def trace(self, actor, text):
        self.lines.append(f"{self.scheduler.now / SECOND:10.6f} {actor:>8}  {text}")

    def fail(self, error):
        self.failure = self.failure or error

    def check(self, function, *arguments):
        """Is for a check within the server's code, which would handle the error as its own."""
        try:
            is_skipped = System.running.is_dead or not self.is_checking
            return None if is_skipped else function(*arguments)
        except Exception as error:
            return self.fail(error)

    @contextmanager
    def unchecked(self):
        """Is for code that rightly builds a state which no member has had. It must not wait."""
        self.is_checking = False
        try:
            yield
        finally:
            self.is_checking = True

    def run(self, task):
        """Returns the task's result, or raises the first failure of any process."""
        scheduler = self.scheduler
        with self._watchdog():
            while not task.done() and self.failure is None:
                assert scheduler.step(), "nothing is left to run"
                if scheduler.steps > self.max_steps:
                    self.fail(Violation(f"bounded_work: over {self.max_steps} steps"))
        if self.failure is not None:
            raise self.failure
        return task.result()

    @contextmanager
    def _watchdog(self):
        seen = None

        def interrupt_if_stuck(signal_number, frame):
            nonlocal seen
            if seen == self.scheduler.steps:
                self.fail(Violation(f"bounded_work: {frame.f_code.co_qualname} does not return"))
                raise self.failure
            seen = self.scheduler.steps

        previous = signal.signal(signal.SIGVTALRM, interrupt_if_stuck)
        signal.setitimer(signal.ITIMER_VIRTUAL, MAX_STEP_SECONDS, MAX_STEP_SECONDS)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            signal.signal(signal.SIGVTALRM, previous)


class Machine:
    def __init__(self, system, name, address, skew=0.0):
        rng = system.stream(f"clock of {name}")
        self.system = system
        self.name = name
        self.address = address
        offset = rng.randrange(1000 * SECOND)
        self.clock = LocalClock(1 + rng.uniform(-skew, skew), offset, EPOCH - offset * 1000)
        self.turn_times = (20, 100)
        """One iteration of an event loop takes one of these times."""
        self.write_times = (150, 400)
        self.is_losing_power = False
        self.disk_error = 0
        """The SQLite result code with which every commit fails, or 0."""


class Task(asyncio.Task):
    """asyncio keeps tasks in sets, whose order must not depend on their addresses."""

    def __init__(self, coro, *, loop, **options):
        self._serial = next(loop.system.serials)
        super().__init__(coro, loop=loop, **options)

    def __hash__(self):
        return self._serial


class Process(asyncio.AbstractEventLoop):
    def __init__(self, machine):
        self.machine = machine
        self.system = system = machine.system
        self.rng = system.stream(f"process {len(system.processes)}")
        self.is_dead = False
        self.paused_until = 0
        self._pause_rng = system.stream(f"pauses of process {len(system.processes)}")
        self._late_input = None
        """During a pause that ends with the timers, this has what sockets and threads report."""
        self.threads = []
        self.files = []
        """Functions that close what the process has open."""
        self.tasks = []
        """Finished ones are removed now and then."""
        self._task_limit = 100
        self.after_turn = lambda: None
        self.after_callback = lambda: None
        self.after_transaction = lambda connection: None
        self.on_write = lambda name: None
        self.page_cache = None
        self._scheduler = system.scheduler
        self._ready = deque()
        self._has_turn = False
        system.processes.append(self)

    def choose(self, values):
        """Is several times as fast as `Random.choice`."""
        return values[int(self.rng.random() * len(values))]

    def kill(self):
        self.is_dead = True
        self.system.network.close_all(self)

    def pause(self, microseconds, *, timers_first=None):
        """Stops the event loop, but not the threads.

        With `timers_first`, the loop resumes as uvloop does: it runs the overdue timers, and the
        callbacks that they schedule, before it reads the sockets. By default the seed chooses.
        """
        self.paused_until = max(self.paused_until, self._scheduler.now + microseconds)
        if timers_first is None:
            timers_first = self._pause_rng.random() < 0.5
        if timers_first and microseconds and self._late_input is None:
            self._late_input = []

    def time(self):
        return self.machine.clock.monotonic(self._scheduler.now)

    def time_ns(self):
        return self.machine.clock.time_ns(self._scheduler.now)

    def call_soon(self, callback, *args, context=None):
        handle = asyncio.Handle(callback, args, self, context)
        self._enqueue(handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later(self, delay, callback, *args, context=None):
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        wait = int(min(max(0, delay), 10**9) * SECOND / self.machine.clock.rate)
        self._scheduler.after(wait, self._enqueue, handle)
        return handle

    def call_at(self, when, callback, *args, context=None):
        return self.call_later(when - self.time(), callback, *args, context=context)

    def _timer_handle_cancelled(self, handle):
        """The handle stays in the scheduler, and is skipped."""

    def _enqueue(self, handle):
        if handle._cancelled or self.is_dead:
            return
        is_held = self._late_input is not None and System.running is not self
        if is_held and not isinstance(handle, asyncio.TimerHandle):
            self._late_input.append(handle)
        else:
            self._ready.append(handle)
        if not self._has_turn:
            self._has_turn = True
            self._scheduler.after(self.choose(self.machine.turn_times), self._turn)

    def _turn(self):
        if self.is_dead:
            return
        if self.paused_until > self._scheduler.now:
            self._scheduler.after(self.paused_until - self._scheduler.now, self._turn)
            return
        self._has_turn = False
        System.running = self
        asyncio._set_running_loop(self)
        try:
            if self._late_input is not None:
                self._run_overdue_timers()
            self._run_ready()
            self.after_turn()
        finally:
            asyncio._set_running_loop(None)
            System.running = None

    def _run_ready(self):
        for _ in range(len(self._ready)):
            handle = self._ready.popleft()
            if not handle._cancelled:
                handle._run()
                self.after_callback()

    def _run_overdue_timers(self):
        late_input = self._late_input
        self._late_input = None
        self._run_ready()
        self._run_ready()  # These are the callbacks that the timers have scheduled.
        self._ready.extendleft(reversed(late_input))

    def create_future(self):
        return asyncio.Future(loop=self)

    def create_task(self, coro, **options):
        if len(self.tasks) > self._task_limit:
            self.tasks = [task for task in self.tasks if not task.done()]
            self._task_limit = 2 * len(self.tasks) + 100
        self.tasks.append(Task(coro, loop=self, **options))
        return self.tasks[-1]

    def run_in_executor(self, executor, function, *args):
        from tests.simulated.simulator.system.threads import call_in_thread

        return call_in_thread(self, function, *args)

    async def create_server(self, make_protocol, *, sock, backlog):
        return sock.listen(make_protocol)

    async def create_connection(self, make_protocol, *, sock, ssl, server_hostname):
        protocol = make_protocol()
        sock.attach(protocol)
        return sock, protocol

    async def getaddrinfo(self, host, port):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port))]

    def call_exception_handler(self, context):
        """A real loop would log the exception of a callback, and continue."""
        if "handle" in context and not self.is_dead:
            self.system.fail(context["exception"])

    def get_debug(self):
        return False

    def is_running(self):
        return not self.is_dead

    def is_closed(self):
        return self.is_dead
