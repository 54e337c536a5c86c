"""The notifications and watchdog pings that a process sends to systemd."""

import asyncio
import os
import socket
from pathlib import Path

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._server.process import notify, run_watchdog, watchdog_seconds


def notify_socket(address: str) -> socket.socket:
    """Returns a datagram socket that stands in for systemd's."""
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    listening.settimeout(TIMEOUT_SECONDS)
    listening.bind(address)
    return listening


def test_the_state_is_sent_to_the_notify_socket(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with notify_socket(path) as listening:
        notify("READY=1", {"NOTIFY_SOCKET": path})
        assert listening.recv(100) == b"READY=1"


def test_an_at_sign_names_an_abstract_socket(tmp_path: Path) -> None:
    with notify_socket(f"\0{tmp_path}") as listening:
        notify("STOPPING=1", {"NOTIFY_SOCKET": f"@{tmp_path}"})
        assert listening.recv(100) == b"STOPPING=1"


def test_notify_without_a_reachable_socket_does_not_raise(tmp_path: Path) -> None:
    for environ in ({}, {"NOTIFY_SOCKET": ""}, {"NOTIFY_SOCKET": str(tmp_path / "missing")}):
        notify("READY=1", environ)


@pytest.mark.parametrize(
    ("environ", "seconds"),
    [
        ({}, None),
        ({"WATCHDOG_USEC": "2500000"}, 2.5),
        ({"WATCHDOG_USEC": "2500000", "WATCHDOG_PID": str(os.getpid())}, 2.5),
        ({"WATCHDOG_USEC": "2500000", "WATCHDOG_PID": "1"}, None),
        ({"WATCHDOG_USEC": "0"}, None),
        ({"WATCHDOG_USEC": "soon"}, None),
    ],
)
def test_the_watchdog_timeout_is_read_from_the_environment(
    environ: dict[str, str], seconds: float | None
) -> None:
    assert watchdog_seconds(environ) == seconds


async def test_the_watchdog_is_pinged_while_the_loop_runs(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with notify_socket(path) as listening:
        listening.setblocking(False)
        environ = {"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "2000"}
        watchdog = asyncio.ensure_future(run_watchdog(environ))
        for _ in range(3):
            message = await asyncio.get_running_loop().sock_recv(listening, 100)
            assert message == b"WATCHDOG=1"
        watchdog.cancel()


async def test_run_watchdog_returns_if_the_watchdog_is_disabled(tmp_path: Path) -> None:
    await run_watchdog({"NOTIFY_SOCKET": str(tmp_path / "missing")})
