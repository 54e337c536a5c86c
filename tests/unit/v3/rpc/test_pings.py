"""PINGs are answered: at once where something waits for the client, otherwise a little later."""

from __future__ import annotations

import pytest

from tests.unit.replica.support import until
from tests.unit.v3.support import Client
from vard_http.net.http2_frames import ACK, PING, frame

PONG = frame(PING, ACK, 0, b"12345678")


@pytest.mark.asyncio
async def test_a_ping_is_answered_though_nothing_else_is_sent() -> None:
    client = Client()
    client.wire.written = b""
    client.send(frame(PING, 0, 0, b"12345678"))
    await until(lambda: client.wire.written == PONG)
    client.close()
