"""The dialing side of a connection between peers."""

import asyncio

from vard_http._peer.connection import Connection


async def test_an_abandoned_handshake_logs_no_error(caplog):
    connection = Connection(b"", lambda *_: None)
    connection.connection_lost(None)
    await asyncio.sleep(0)
    del connection
    assert "ConnectionError" not in caplog.text
