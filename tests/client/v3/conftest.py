"""Both clients of the v3 API on a store that is empty again afterwards."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.client.clients import ClientKind, open_v3_client
from tests.harness.processes import Server
from vard_http.client.v3 import Client


@pytest.fixture
def client(server: Server, manner: ClientKind) -> Iterator[Client]:
    with open_v3_client(manner, server.endpoint.client_url) as client:
        yield client
        client.delete("", prefix=True)
