"""Tests that rejected TLS connections are logged without flooding the log."""

import asyncio

import pytest
from structlog.testing import capture_logs

from vard_http._listener.tls import server
from vard_http._listener.tls.server import MAX_REJECTIONS_PER_PERIOD, RejectionLog


async def test_each_host_and_reason_is_logged_once_per_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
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


async def test_the_number_of_log_lines_per_period_is_limited() -> None:
    rejections = RejectionLog()
    with capture_logs() as lines:
        for number in range(10 * MAX_REJECTIONS_PER_PERIOD):
            rejections.record((f"host{number}", 1), "why")
    assert len(lines) == MAX_REJECTIONS_PER_PERIOD


async def test_a_newline_in_the_reason_is_escaped() -> None:
    with capture_logs() as lines:
        RejectionLog().record(("10.0.0.1", 1), 'name "x\ny"')
    assert lines[0]["event"].endswith(r'(error "name \"x\ny\"")')
