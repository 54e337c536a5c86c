"""Overrides the `client` fixture with a v3 client, and deletes all keys afterwards."""

from collections.abc import Iterator

import pytest

from tests.e2e.client.clients import ClientKind, open_v3_client
from tests.harness.servers.processes import Server
from vard_http.client.v3 import Client


@pytest.fixture
def client(server: Server, client_kind: ClientKind) -> Iterator[Client]:
    with open_v3_client(client_kind, server.endpoint.client_url) as client:
        yield client
        client.delete("", prefix=True)
