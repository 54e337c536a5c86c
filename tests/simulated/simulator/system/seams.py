"""Points the server's sources of time, randomness, threads and connections to the simulator."""

import asyncio
import functools
import gc
import os
import sqlite3
import sys
import warnings
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import bcrypt
import greenlet
import pytest

from tests.simulated.simulator.system import disk, threads
from tests.simulated.simulator.system.process import System
from tests.simulated.simulator.system.releases import CURRENT
from tests.simulated.simulator.system.tcp import Network


def _number_protocols(patch):
    """The server keeps connections in sets, whose order must not depend on their addresses."""
    serials = {}

    def serial_of(protocol):
        return serials.setdefault(id(protocol), (len(serials), protocol))[0]

    patch.setattr(asyncio.BaseProtocol, "__hash__", serial_of)


def _replace_clocks(patch, release):
    clocks = release.module("_util.clocks")
    patch.setattr(clocks, "monotonic", lambda: System.running.time())
    patch.setattr(clocks, "perf_counter", lambda: System.running.time())
    system = release.module("_util.system")
    patch.setattr(system, "seconds_since_boot", lambda: System.running.time())
    patch.setattr(clocks, "process_time", lambda: 0.0)  # Code takes no virtual time.
    patch.setattr(release.module("_listener.fairness.scheduler"), "_MAX_SPEED", 1.0)
    patch.setattr(clocks, "time", lambda: System.running.time_ns() / 1e9)
    patch.setattr(clocks, "time_ns", lambda: System.running.time_ns())
    patch.setattr(clocks, "sleep", lambda seconds: threads.sleep(int(seconds * 1e6)))


def _replace_randomness(patch, release, system):
    randomness = release.module("_util.randomness")
    entropy = system.stream(f"entropy of {release.package}")
    randomness.rng.seed(entropy.random())
    for method in ("getrandbits", "randbytes", "random"):  # All others call these.
        patch.setitem(vars(randomness.secure_rng), method, getattr(entropy, method))
    patch.setattr(bcrypt, "gensalt", functools.partial(_salt, entropy))
    _hide_length_of_mark(patch, release)


def _hide_length_of_mark(patch, release):
    """Leaves the mark out of the files' size, as SQLite's random salt decides its length."""
    module = release.module("_storage.database")
    file_bytes = module.Database.file_bytes.fget

    def without_mark(database):
        return file_bytes(database) - module._file_size(database.path) % module.PAGE_SIZE

    patch.setattr(module.Database, "file_bytes", property(without_mark))


def _salt(entropy, rounds, prefix=b"2b"):
    """Has bcrypt's version, its cost and 22 characters, of which the last has only two bits.

    The cost is always the lowest, because no flag sets that of v2.
    """
    return b"$%b$04$%021x." % (prefix, entropy.getrandbits(84))


def _replace_threads(patch, release):
    """A pool stays as it is, because the simulator's `run_in_executor` does not use it."""
    real_threads = release.module("_util.threads")
    patch.setattr(real_threads, "Thread", threads.Thread)
    patch.setattr(real_threads, "Condition", threads.Condition)
    patch.setattr(real_threads, "SimpleQueue", threads.SimpleQueue)
    patch.setattr(real_threads, "current_thread", greenlet.getcurrent)
    patch.setattr(real_threads, "run_blocking", threads.run_blocking)
    patch.setattr(real_threads, "yield_gil", lambda: None)  # It sleeps in real time.
    # It samples the stack of a real thread.
    patch.setattr(
        release.module("_server.stalls").StallMonitor, "watch", lambda _: asyncio.sleep(0)
    )


def _listen(listening, make_protocol, *, one_at_a_time):
    return listening.listen(make_protocol)


def _replace_connections(patch, release, network):
    listeners = release.module("_listener.listeners")
    patch.setattr(listeners, "open_tcp", network.bind)
    patch.setattr(listeners, "PlainServer", _listen)
    patch.setattr(release.module("_dial.dialing"), "open_tcp", network.connect)


def _replace_disk(patch, release):
    sql = release.module("_storage.sql")
    connect = functools.partial(sqlite3.connect, factory=disk.Connection)
    patch.setattr(sql, "sqlite3", SimpleNamespace(**vars(sqlite3) | {"connect": connect}))
    patch.setattr(release.module("_replica.disk.disk"), "free_bytes", disk.free_bytes)
    disk.track_locks(patch, release.module("_storage.lock").DirectoryLock)


def _install(patch, system, releases):
    _number_protocols(patch)
    patch.setattr(os, "fsync", disk.fsync)
    for release in releases:
        _replace_clocks(patch, release)
        _replace_randomness(patch, release, system)
        _replace_threads(patch, release)
        _replace_connections(patch, release, system.network)
        _replace_disk(patch, release)


@contextmanager
def simulated_system(seed, releases=(CURRENT,)):
    system = System(seed)
    system.network = Network(system)
    with pytest.MonkeyPatch.context() as patch:
        _install(patch, system, releases)
        # Finalizers and weak references would run at moments that depend on earlier runs.
        gc.disable()
        try:
            yield system
        finally:
            patch.setattr(sys, "unraisablehook", lambda _: None)
            with warnings.catch_warnings(action="ignore"):
                _unwind(system)
            gc.enable()


def _unwind(system):
    """Runs the `finally` blocks of all processes now, while they cannot reach the real system."""
    for process in system.processes:
        process.is_dead = True
    for process in system.processes:
        System.running = process
        for thread in process.threads:
            thread.is_runnable = False
        process.threads, parked = [], process.threads
        # An eager task that has ended in its first step has no coroutine.
        for coroutine in filter(None, [task.get_coro() for task in process.tasks]):
            _exhaust(coroutine.close, lambda coroutine=coroutine: coroutine.cr_frame is None)
        for thread in parked:
            thread.parent = greenlet.getcurrent()
            _exhaust(thread.throw, lambda thread=thread: thread.dead)
        disk.close_files(process)
    system.processes.clear()
    _break_hidden_cycles()
    gc.collect()
    System.running = None


def _break_hidden_cycles():
    """The collector cannot follow a struct with `gc=False`, and would keep the whole run.

    A member ends these cycles when it completes a request, which a killed one never does.
    """
    for each in gc.get_objects(generation=0):
        match type(each).__name__:
            case "PendingProposals":
                each.clear()
            case "LargeResponse":
                vars(each).clear()
            case "Ticket":
                for field in each.__struct_fields__:
                    setattr(each, field, None)


def _exhaust(interrupt, has_ended):
    """Cleanup code may wait again, and then needs another interruption."""
    while not has_ended():
        with suppress(Exception, BaseExceptionGroup, asyncio.CancelledError):
            interrupt()
