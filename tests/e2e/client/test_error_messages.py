"""Checks that connection errors use the system's message, without addresses."""

import errno
import os
import socket
import struct
import threading

import pytest

from tests.harness.servers.ports import lease_port
from vard_http.client import AsyncClient, ClusterUnavailable, Tls

pytestmark = pytest.mark.ci


async def reason(endpoint: str, tls: Tls | None = None) -> str:
    """Returns the reason why a request to `endpoint` fails."""
    async with AsyncClient(endpoint, tls=tls) as client:
        with pytest.raises(ClusterUnavailable) as failed:
            await client.version()
    return failed.value.errors[endpoint]


async def test_a_closed_port() -> None:
    lease = lease_port()
    message = await reason(f"http://127.0.0.1:{lease.port}")
    lease.release()
    assert message == os.strerror(errno.ECONNREFUSED)


async def test_a_name_that_does_not_exist() -> None:
    message = await reason("http://nonesuch.invalid:2379")
    assert message
    assert "nonesuch" not in message


async def test_a_server_that_closes_during_the_tls_handshake() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        closing = threading.Thread(target=lambda: server.accept()[0].close())
        closing.start()
        message = await reason(f"https://127.0.0.1:{server.getsockname()[1]}", Tls())
        closing.join()
    assert message == os.strerror(errno.ECONNRESET)


async def test_a_connection_that_is_reset_after_the_request() -> None:
    def reset(server: socket.socket) -> None:
        connection, _ = server.accept()
        connection.recv(1024)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.close()

    with socket.create_server(("127.0.0.1", 0)) as server:
        resetting = threading.Thread(target=reset, args=(server,))
        resetting.start()
        message = await reason(f"http://127.0.0.1:{server.getsockname()[1]}")
        resetting.join()
    assert message == os.strerror(errno.ECONNRESET)
