"""Runs `vard-http` in virtual time, one step at a time, so that every run does the same work.

Usage: stepped_server.py CONTROL_FD FLAG...

This is a script, which also runs on the release before this one. Each line on the control socket
is a command, and gets a line of JSON in reply. Between commands the event loop stands still.

| command | effect | reply |
| --- | --- | --- |
| `step SECONDS` | advances the clock, and runs until it is idle | whether a thread is at work |
| `checkpoint` | copies SQLite's WAL into the database | null |
| `profile` | starts to count calls and statements | null |
| `counts` | makes callgrind dump its counts | the calls and statements so far |
"""

import asyncio
import gc
import heapq
import importlib
import itertools
import json
import operator
import os
import random
import runpy
import sqlite3
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from functools import partial
from pathlib import Path

import uvloop

import vard_http

EPOCH_SECONDS = 1_750_000_000.123456
INLINED_SINCE_3_12 = {"<listcomp>", "<dictcomp>", "<setcomp>"}
TESTS = Path(__file__).parents[2]


def server_module(path):
    """Imports a module by its present path, from this source or from the release before."""
    if Path(vard_http.__file__).parents[1] != TESTS.parent:
        path = runpy.run_path(str(TESTS / "harness/previous_paths.py"))["previous_path"](path)
    return importlib.import_module(f"vard_http.{path}")


class Clock:
    """Replaces the clocks by functions in C, which cost about as much as the real ones."""

    def __init__(self):
        self._readings = {"monotonic": 1000.0, "process_time": 0.0}
        self.advance(0)
        clocks = server_module("_util.clocks")
        for name in self._readings:
            setattr(time, name, partial(operator.getitem, self._readings, name))
            setattr(clocks, name, getattr(time, name))

    def advance(self, seconds):
        now = self._readings["monotonic"] + seconds
        wall = EPOCH_SECONDS + now
        self._readings.update(monotonic=now, perf_counter=now, time=wall, time_ns=int(wall * 1e9))


class Profiler:
    """Counts SQL statements, and the calls of the server's functions and from them into C."""

    def __init__(self):
        self.counts = {"calls": 0, "statements": 0}
        self._databases = []
        sqlite3.connect = partial(self._connect, sqlite3.connect)

    def start(self):
        for database in self._databases:
            with suppress(sqlite3.ProgrammingError):  # It is closed.
                database.set_trace_callback(self._on_statement)
        sys.setprofile(self._on_event)

    def checkpoint(self):
        statements = self.counts["statements"]
        for database in self._databases:
            with suppress(sqlite3.Error):  # It is closed, or only reads.
                database.execute("PRAGMA wal_checkpoint").fetchall()
        self.counts["statements"] = statements

    def _connect(self, connect, *arguments, **options):
        self._databases.append(connect(*arguments, **options))
        return self._databases[-1]

    def _on_statement(self, _):
        self.counts["statements"] += 1

    def _on_event(self, frame, event, _):
        is_call = event == "call" and frame.f_code.co_name not in INLINED_SINCE_3_12
        if is_call or event == "c_call":
            # The generated protobuf code has no module.
            module = frame.f_globals.get("__name__", "vard_http")
            self.counts["calls"] += module.startswith("vard_http")


class SteppedLoop(uvloop.Loop):
    """Runs timers when a step makes them due, and storage jobs when it is otherwise idle."""

    def __init__(self, control):
        super().__init__()
        self.jobs = deque()
        self._control = control
        self._clock = Clock()
        self._profiler = Profiler()
        self._timers = []
        self._in_executor = set()
        self._serials = itertools.count()
        self.time = time.monotonic
        first = self.call_soon(self._continue)
        # uvloop has no other way to tell whether callbacks are waiting.
        (self._callbacks,) = (
            each for each in gc.get_referents(self) if type(each) is deque and first in each
        )

    def call_later(self, delay, callback, *args, context=None):
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(self, when, callback, *args, context=None):
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        heapq.heappush(self._timers, (when, next(self._serials), timer))
        return timer

    def run_in_executor(self, *arguments):
        future = super().run_in_executor(*arguments)
        self._in_executor.add(future)
        future.add_done_callback(self._in_executor.remove)
        return future

    def _timer_handle_cancelled(self, timer):
        """It stays in the heap, and is skipped."""

    def _continue(self, was_idle=False):
        """A step ends after a whole iteration, with its poll of the sockets, has found no work."""
        is_idle = False
        if self._callbacks:
            pass
        elif self.jobs:
            self.jobs.popleft()()
        elif self._timers and self._timers[0][0] <= self.time():
            *_, timer = heapq.heappop(self._timers)
            if not timer.cancelled():
                timer._run()
        elif was_idle:
            self._await_step()
        else:
            is_idle = True
        self.call_soon(self._continue, is_idle)

    def _await_step(self):
        has_thread = any(thread.daemon for thread in threading.enumerate())
        # A thread that has just ended may have left a callback.
        reply = bool(has_thread or self._in_executor or self._callbacks)
        while True:
            try:
                os.write(self._control, json.dumps(reply).encode() + b"\n")
                command = os.read(self._control, 100)
            except ConnectionError:  # The measuring process was killed.
                command = b""
            match command.split():
                case [b"step", seconds]:
                    self._clock.advance(float(seconds))
                    return
                case [b"checkpoint"]:
                    reply = self._profiler.checkpoint()
                case [b"profile"]:
                    reply = self._profiler.start()
                case [b"counts"]:
                    os.getloadavg()  # callgrind is told to watch for this function.
                    reply = self._profiler.counts
                case _:
                    os._exit(0)


def replace_threads(loop):
    def run_job(job, callback):
        try:
            job()
        except Exception as error:
            callback(error)
        else:
            callback(None)

    start = threading.Thread.start
    worker = server_module("_storage.worker").Worker
    worker.run = lambda _, job, callback: loop.jobs.append(partial(run_job, job, callback))
    # That thread wakes up in real time.
    threading.Thread.start = lambda thread: thread.name == "stalls" or start(thread)


def allow_own_checkpoints():
    """The command `checkpoint` bypasses the member, which would take that for an overwrite."""
    server_module("_storage.mark").Mark.is_overwritten = lambda _: False


def seed_all_generators(text):
    seed = random.Random.seed
    random.Random.seed = lambda rng, given=None: seed(rng, text if given is None else given)
    random.seed(text)


def add_middleware():
    """Gives the application a middleware that looks at each request as one for a log does."""
    from aiohttp import web

    @web.middleware
    async def look(request, handler):
        response = await handler(request)
        _line = (request.remote, request.method, request.path, response.status)
        return response

    app = server_module("_api.aiohttp_app.app")
    run = app.run_on_listener
    app.run_on_listener = lambda service, _: run(service, lambda it: it.middlewares.append(look))


def main():
    if "--middleware" in sys.argv:
        sys.argv.remove("--middleware")
        add_middleware()
    loop = SteppedLoop(int(sys.argv.pop(1)))
    uvloop.run = partial(uvloop.run, loop_factory=lambda: loop)
    seed_all_generators(os.environ["ETCD_NAME"])
    replace_threads(loop)
    allow_own_checkpoints()
    runpy.run_module("vard_http", run_name="__main__")


if __name__ == "__main__":
    main()
