"""When PINGs are acknowledged, and when they end a connection."""

import pytest

from tests.harness.in_process.v3_api import Client
from tests.harness.waiting import until
from vard_http._listener.http2_frames import ACK, PING, frame
from vard_http._listener.http2_output import BANDWIDTH_PROBE


async def test_a_bandwidth_probe_is_acknowledged_late_although_nothing_else_is_sent():
    client = Client()
    client.transport.take()
    client.send(frame(PING, 0, 0, BANDWIDTH_PROBE))
    assert not client.transport.written
    await until(lambda: client.transport.written == frame(PING, ACK, 0, BANDWIDTH_PROBE))
    client.close()


@pytest.mark.parametrize("secure", [False, True])
async def test_frequent_pings_end_only_a_connection_without_tls(secure):
    client = Client()
    client.grpc.secure = secure
    for _ in range(10):
        client.send(frame(PING, 0, 0, bytes(8)))
    assert client.transport.closed is not secure
    assert (b"too_many_pings" in client.transport.written) is not secure
    client.close()
