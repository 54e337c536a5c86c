import os
import socket
import sys

import pytest

from tests.harness.servers.socket_lookup import socket_inode


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="sock_diag is Linux's")
def test_each_end_of_a_connection_is_found_while_it_is_open():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as server,
    ):
        for end in (server, client):
            addresses = (end.getsockname(), end.getpeername())
            assert socket_inode(*addresses) == os.fstat(end.fileno()).st_ino
        client.close()
        assert socket_inode(*addresses) is None
