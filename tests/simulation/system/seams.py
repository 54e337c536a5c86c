"""Points the server's sources of time, randomness, threads and connections to the simulator."""

import asyncio
import functools
import gc
import importlib
import os
import pkgutil
import queue
import random
import sqlite3
import sys
import threading
import time
import warnings
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import greenlet
import pytest

import vard_http
from tests.simulation.system import disk, threads
from tests.simulation.system.process import System
from tests.simulation.system.tcp import Network
from vard_http.dial import dialing
from vard_http.net import listeners
from vard_http.replica.disk import quota
from vard_http.server.stalls import StallMonitor
from vard_http.storage.lock import DirectoryLock
from vard_http.util.randomness import rng

_TOOLS = ("__main__", "ctl", "deploy", "dev", "embed", "pytest_plugin")


@functools.cache
def _modules():
    """Imports all now: a module that is imported during a run would keep the simulator's seams."""
    names = [found.name for found in pkgutil.walk_packages(vard_http.__path__, "vard_http.")]
    return [importlib.import_module(name) for name in names if name.split(".")[1] not in _TOOLS]


@functools.cache
def _bindings(original):
    return [
        (module, name)
        for module in _modules()
        for name, value in vars(module).items()
        if value is original
    ]


def _replace(patch, original, replacement):
    for module, name in _bindings(original):
        patch.setattr(module, name, replacement)


def _replace_in(patch, library, **replacements):
    """Covers both `import library` and `from library import name`, in the server alone."""
    _replace(patch, library, SimpleNamespace(**vars(library) | replacements))
    for name, replacement in replacements.items():
        _replace(patch, getattr(library, name), replacement)


def _number_protocols(patch):
    """The server keeps connections in sets, whose order must not depend on their addresses."""
    serials = {}

    def serial_of(protocol):
        return serials.setdefault(id(protocol), (len(serials), protocol))[0]

    patch.setattr(asyncio.BaseProtocol, "__hash__", serial_of)


def _install(patch, system):
    _replace_in(
        patch,
        time,
        monotonic=lambda: System.running.time(),
        perf_counter=lambda: System.running.time(),
        time=lambda: System.running.time_ns() / 1e9,
        time_ns=lambda: System.running.time_ns(),
    )

    rng.seed(system.seed)
    entropy = system.stream("entropy").randbytes
    patch.setattr(os, "urandom", entropy)
    patch.setattr(random, "_urandom", entropy)  # The module `secrets` reads this.
    _number_protocols(patch)

    _replace_in(
        patch,
        threading,
        Thread=threads.Thread,
        Condition=threads.Condition,
        current_thread=greenlet.getcurrent,
    )
    _replace_in(patch, queue, SimpleQueue=threads.SimpleQueue)
    _replace(patch, dialing.run_blocking, threads.run_blocking)
    # It samples the stack of a real thread.
    patch.setattr(StallMonitor, "watch", lambda monitor: asyncio.sleep(0))

    patch.setattr(listeners, "_open_tcp", system.network.bind)
    patch.setattr(dialing, "_connect_to", system.network.connect)

    _replace_in(patch, sqlite3, connect=functools.partial(sqlite3.connect, factory=disk.Connection))
    _replace(patch, quota.free_bytes, disk.free_bytes)
    disk.track_locks(patch, DirectoryLock)


@contextmanager
def simulated_system(seed):
    system = System(seed)
    system.network = Network(system)
    with pytest.MonkeyPatch.context() as patch:
        _install(patch, system)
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
        for task in process.tasks:
            _exhaust(task.get_coro().close, lambda task=task: task.get_coro().cr_frame is None)
        for thread in parked:
            thread.parent = greenlet.getcurrent()
            _exhaust(thread.throw, lambda thread=thread: thread.dead)
        disk.close_files(process)
    system.processes.clear()
    gc.collect()
    System.running = None


def _exhaust(interrupt, has_ended):
    """Cleanup code may wait again, and then needs another interruption."""
    while not has_ended():
        with suppress(Exception, BaseExceptionGroup, asyncio.CancelledError):
            interrupt()
