"""What earlier releases had for sockets and child processes."""

import asyncio
import socket

from vard_http._base.dial import dialing
from vard_http._base.util import system, threads


def connect_blocking(host: str, port: int, timeout: float) -> socket.socket:
    """Returns a connected socket, with `timeout` for connecting and for each later operation."""
    try:
        connection = threads.run_blocking(asyncio.wait_for(dialing.connect(host, port), timeout))
    except TimeoutError:
        raise TimeoutError("timed out") from None
    connection.settimeout(timeout)
    return connection


def die_with(parent: int) -> None:
    """Makes Linux kill this process when `parent` dies, even while it is paused."""
    system.killed_with(parent)()
