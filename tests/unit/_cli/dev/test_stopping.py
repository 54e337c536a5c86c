"""Checks how `vard-http dev` handles termination signals."""

import asyncio
import os
import signal
from pathlib import Path

import pytest

from vard_http._cli.dev.plan import Plan
from vard_http._cli.dev.session import DevSession, on_signals


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
async def test_the_first_signal_stops_the_nodes_and_the_second_kills_them(
    number: signal.Signals, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop = asyncio.Event()
    killed = asyncio.Event()
    monkeypatch.setattr(DevSession, "kill", lambda _: killed.set())
    on_signals(DevSession(Plan(0, 1000), tmp_path, "none", [], stop).request_stop)
    os.kill(os.getpid(), number)
    await asyncio.wait_for(stop.wait(), 60)
    assert not killed.is_set()
    os.kill(os.getpid(), number)
    await asyncio.wait_for(killed.wait(), 60)
