"""Runs a member that has a process to itself, as the `vard-http` command does.

It adds to `Member` what affects the whole process: stop signals, the limit on open files, the
garbage collector, and notifications to systemd.
"""

import asyncio
import gc
import importlib
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from vard_http._config import Config
from vard_http._server.default_directory import choose_data_dir
from vard_http._server.heap import drop_annotations, freeze_growing_index, frozen_afterwards
from vard_http._server.member import Member
from vard_http._server.ports import log_start
from vard_http._server.process import (
    notify,
    prepare_process,
    run_watchdog,
    stop_signal,
    unless_stopped,
)
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import measure_idle_bytes

log = Logger("server")


async def run_member(config: Config) -> signal.Signals | None:
    """Runs a member. Returns the signal that stopped it, or None if it was removed.

    Raises OSError if an address cannot be bound, and ConfigError, TlsError, StartError,
    StorageError, DiscoveryError or Stopped during startup. Raises StorageFailed if the disk fails
    later.
    """
    config = choose_data_dir(config)
    log_start(config)
    prepare_process(config)
    # The application belongs to the idle size, although the member needs it only later.
    _import_application()
    member = Member(config, measure_idle_bytes())
    while True:
        try:
            return await _run_once(member)
        except Exception as error:
            if (successor := member.successor(error)) is None:
                raise
            member = successor
        # The old state is frozen, and would otherwise stay in memory beside the new one.
        gc.unfreeze()


def _import_application() -> None:
    """Imports the aiohttp application with as little memory as possible."""
    drop_annotations()
    # The import loads the system's authorities twice, for aiohttp's client, which no member uses.
    with _environment_variable("SSL_CERT_FILE", os.devnull):
        importlib.import_module("vard_http._api.aiohttp_app.app")
    drop_annotations()


@contextmanager
def _environment_variable(name: str, value: str) -> Iterator[None]:
    """Sets a variable during the block. No other thread may run meanwhile."""
    previous = os.environ.get(name)
    os.environ[name] = value
    try:
        yield
    finally:
        if previous is None:
            del os.environ[name]
        else:
            os.environ[name] = previous


async def _run_once(member: Member) -> signal.Signals | None:
    try:
        member.spawn(run_watchdog())
        if member.etcd_start:
            await unless_stopped(member.etcd_start.wait_for_etcd())  # It has the same ports.
        member.bind()
        await member.answer_probes()
        # Only a new member waits here. For the others no signal handler is installed yet, so that
        # a signal ends the process even while it loads a large data directory.
        await (unless_stopped(member.discover()) if member.is_new else member.discover())
        if member.config.auto_rejoin and member.is_new:
            gc.collect()  # The connections of a predecessor have let go of it by now.
        with frozen_afterwards():
            await member.load_in_thread()
        return await _serve(member)
    finally:
        await member.stop()


async def _serve(member: Member) -> signal.Signals | None:
    """Serves until a signal arrives, which it returns, or until the member has finished."""
    stop = stop_signal()
    member.spawn(freeze_growing_index(member.replica.v3))
    serving = member.spawn(member.serve())
    notify("STATUS=waiting for a quorum of the members")
    await asyncio.wait((serving, stop), return_when=asyncio.FIRST_COMPLETED)
    if serving.done() and serving.result():
        notify("READY=1\nSTATUS=serving clients")
        await asyncio.wait((member.finished, stop), return_when=asyncio.FIRST_COMPLETED)
    if member.finished.done():
        # After an error systemd is not told of a stop, because a successor may run in this process.
        member.finished.result()
    notify("STOPPING=1\nSTATUS=stopping")
    if member.finished.done():
        return None
    log.info("stopping", signal=stop.result().name)
    return stop.result()
