"""This test checks that a delayed PING acknowledgement is eventually sent on an idle connection."""

from tests.unit.replica.support import until
from tests.unit.v3.support import Client
from vard_http.net.http2_frames import ACK, PING, frame


async def test_a_ping_is_acknowledged_although_nothing_else_is_sent():
    client = Client()
    client.transport.take()
    client.send(frame(PING, 0, 0, b"12345678"))
    await until(lambda: client.transport.written == frame(PING, ACK, 0, b"12345678"))
    client.close()
