"""One log line for each kind of rejected connection, few for a flood."""

from __future__ import annotations

import asyncio

import pytest
from structlog.testing import capture_logs

from vard_http.net.tls import server
from vard_http.net.tls.server import MAX_REJECTIONS_PER_PERIOD, RejectionLog


async def test_each_kind_is_logged_once_in_a_period(monkeypatch: pytest.MonkeyPatch) -> None:
    rejections = RejectionLog()
    loop = asyncio.get_running_loop()
    with capture_logs() as lines, monkeypatch.context() as patch:
        patch.setattr(loop, "time", lambda: 1.0)
        for port in (1, 2, 3):
            rejections.record(("10.0.0.1", port), "why")
        rejections.record(("::1", 4), "why")
        patch.setattr(loop, "time", lambda: 2.0 + server.REJECTION_LOG_PERIOD_SECONDS)
        rejections.record(("10.0.0.1", 5), "why")
    assert [line["event"] for line in lines] == [
        'rejected connection from "10.0.0.1:1" (error "why")',
        'rejected connection from "[::1]:4" (error "why")',
        'rejected connection from "10.0.0.1:5" (error "why")',
    ]


async def test_a_flood_from_everywhere_does_not_flood_the_log() -> None:
    rejections = RejectionLog()
    with capture_logs() as lines:
        for number in range(10 * MAX_REJECTIONS_PER_PERIOD):
            rejections.record((f"host{number}", 1), "why")
    assert len(lines) == MAX_REJECTIONS_PER_PERIOD


async def test_a_reason_cannot_begin_a_line_of_its_own() -> None:
    with capture_logs() as lines:
        RejectionLog().record(("10.0.0.1", 1), 'name "x\ny"')
    assert lines[0]["event"].endswith(r'(error "name \"x\ny\"")')
