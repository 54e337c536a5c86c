"""Fixtures that run each test with both clients, against a shared etcd and a shared vard_http."""

from collections.abc import Iterator
from typing import cast

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.servers.processes import Kind, Server, start_server
from vard_http.client import Client


@pytest.fixture(
    scope="session",
    params=[pytest.param("etcd", marks=pytest.mark.etcd), "vard"],
)
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with start_server(cast(Kind, request.param)) as running:
        yield running


@pytest.fixture(params=["blocking", "asynchronous"])
def client_kind(request: pytest.FixtureRequest) -> ClientKind:
    return cast(ClientKind, request.param)


@pytest.fixture
def client(server: Server, client_kind: ClientKind) -> Iterator[Client]:
    """Yields a v2 client, and deletes all keys afterwards."""
    with open_client(client_kind, server.endpoint.client_url) as client:
        yield client
        for node in client.get("/").node.nodes:
            client.delete(node.key, recursive=True)
