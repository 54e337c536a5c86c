"""Handles what concerns a whole process: its limits, stop signals, and notifications to systemd."""

import asyncio
import functools
import os
import resource
import signal
import socket
from collections.abc import Awaitable, Mapping
from typing import Final

from vard_http._config import Config
from vard_http._replica import StartError
from vard_http._server.heap import tune_allocation
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import memory_limit_bytes
from vard_http._util.system import raise_open_file_limit

log = Logger("notify")


RESERVED_FILES: Final = 150
"""A server reserves this many file descriptors for its own use, as etcd does."""


class Stopped(Exception):
    """Raised when a stop signal arrives during startup."""

    def __init__(self, received: signal.Signals) -> None:
        super().__init__(received.name)
        self.signal = received


def stop_signal() -> asyncio.Future[signal.Signals]:
    """Returns the future for the first SIGTERM or SIGINT since the first call. Do not cancel it.

    All calls share it, so that a signal between two steps of the start is not lost.
    """
    return _stop_signal_of(asyncio.get_running_loop())


@functools.lru_cache(maxsize=1)
def _stop_signal_of(loop: asyncio.AbstractEventLoop) -> asyncio.Future[signal.Signals]:
    stop: asyncio.Future[signal.Signals] = loop.create_future()

    def on_signal(received: signal.Signals) -> None:
        if not stop.done():
            stop.set_result(received)

    for signum in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signum, on_signal, signum)
    return stop


async def unless_stopped[T](work: Awaitable[T]) -> T:
    """Returns the result of `work`. If a signal arrives first, it cancels it and raises Stopped."""
    stop = stop_signal()
    task = asyncio.ensure_future(work)
    await asyncio.wait((stop, task), return_when=asyncio.FIRST_COMPLETED)
    if not stop.done():
        return task.result()
    task.cancel()
    await asyncio.wait((task,))
    raise Stopped(stop.result())


def exit_by_signal(received: signal.Signals) -> int:
    """Terminates by the signal's default action.

    PID 1 cannot, so it gets an exit status instead.
    """
    if os.getpid() != 1:
        signal.signal(received, signal.SIG_DFL)
        os.kill(os.getpid(), received)
    return 0


def prepare_process(config: Config) -> None:
    """Raises the limit on open files, and tunes the memory, for a member, proxy or gateway."""
    raise_open_file_limit()
    tune_allocation(memory_limit_bytes(config.memory_limit_bytes))


def max_connections() -> int:
    """Returns how many client connections the limit on open files allows. Raises StartError."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit <= RESERVED_FILES:
        raise StartError(
            f"file descriptor limit[{limit}] is too low, and should be set higher than"
            f" {RESERVED_FILES} to ensure internal usage"
        )
    return limit - RESERVED_FILES


def notify(state: str, environ: Mapping[str, str] = os.environ) -> None:
    """Sends a state such as `READY=1` to systemd, if NOTIFY_SOCKET is set.

    A failure is only logged, because it must not stop the service.
    """
    address = environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):  # an abstract socket
        address = "\0" + address[1:]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
            connection.connect(address)
            connection.sendall(state.encode())
    except OSError as error:
        log.warning("failed to notify systemd", state=state, error=str(error))


def watchdog_seconds(environ: Mapping[str, str] = os.environ) -> float | None:
    """Returns systemd's watchdog timeout, or None if it is disabled (sd_watchdog_enabled(3))."""
    microseconds = environ.get("WATCHDOG_USEC", "")
    pid = environ.get("WATCHDOG_PID", "")
    if pid not in ("", str(os.getpid())) or not (microseconds.isascii() and microseconds.isdigit()):
        return None
    return int(microseconds) / 1e6 or None


async def run_watchdog(environ: Mapping[str, str] = os.environ) -> None:
    """Pings systemd's watchdog twice per timeout until cancelled. Returns if it is disabled."""
    seconds = watchdog_seconds(environ)
    while seconds is not None:
        notify("WATCHDOG=1", environ)
        await asyncio.sleep(seconds / 2)
