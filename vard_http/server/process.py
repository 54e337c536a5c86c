"""A process and its host: signals that ask it to end, and systemd's notification socket."""

import asyncio
import os
import signal
import socket
from collections.abc import Awaitable, Mapping
from typing import TypeVar

import structlog

log = structlog.get_logger("notify")

T = TypeVar("T")


class Stopped(Exception):
    """A signal came before there was anything to stop."""

    def __init__(self, received: signal.Signals) -> None:
        super().__init__(received.name)
        self.signal = received


def stop_signal() -> asyncio.Future[signal.Signals]:
    """Done with the first signal that asks us to stop; only the newest of these futures is."""
    loop = asyncio.get_running_loop()
    stop: asyncio.Future[signal.Signals] = loop.create_future()

    def note(received: signal.Signals) -> None:
        if not stop.done():
            stop.set_result(received)

    for wanted in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(wanted, note, wanted)
    return stop


async def unless_stopped(work: Awaitable[T]) -> T:
    """What `work` gives. Raises Stopped, with `work` cancelled, if a signal comes first."""
    stop, task = stop_signal(), asyncio.ensure_future(work)
    await asyncio.wait((stop, task), return_when=asyncio.FIRST_COMPLETED)
    if not stop.done():
        return task.result()
    task.cancel()
    await asyncio.wait((task,))
    raise Stopped(stop.result())


def exit_by_signal(received: signal.Signals) -> int:
    """End the way a process without handlers would; process 1 has to return instead."""
    if os.getpid() != 1:
        signal.signal(received, signal.SIG_DFL)
        os.kill(os.getpid(), received)
    return 0


def notify(state: str, environ: Mapping[str, str] = os.environ) -> None:
    """Send `state`, such as `READY=1`; nothing without NOTIFY_SOCKET in `environ`.

    A manager that cannot be reached costs a warning, not the service.
    """
    address = environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
            connection.connect(address)
            connection.sendall(state.encode())
    except OSError as error:
        log.warning("failed to notify systemd", state=state, error=str(error))


def watchdog_seconds(environ: Mapping[str, str] = os.environ) -> float | None:
    """How long the manager lets this process be silent (sd_watchdog_enabled(3)); None: for ever."""
    allowed, meant_for = environ.get("WATCHDOG_USEC", ""), environ.get("WATCHDOG_PID", "")
    if meant_for not in ("", str(os.getpid())) or not allowed.isascii() or not allowed.isdigit():
        return None
    return int(allowed) / 1e6 or None


async def run_watchdog(environ: Mapping[str, str] = os.environ) -> None:
    """Tell the manager, twice as often as it asks, that the event loop runs; until cancelled.

    Returns at once if the manager does not ask.
    """
    seconds = watchdog_seconds(environ)
    while seconds is not None:
        notify("WATCHDOG=1", environ)
        await asyncio.sleep(seconds / 2)
