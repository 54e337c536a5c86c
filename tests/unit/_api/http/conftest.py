"""Provides a service, a request handler and a client for the tests of the HTTP API."""

from collections.abc import AsyncIterator

import pytest

from tests.harness.in_process.http_api import Client, make_service, running_replica
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.service import Service
from vard_http._listener import DateClock


class StoppedClock(DateClock):
    """Always returns the same date, so that responses can be compared byte for byte."""

    def date(self) -> bytes:
        return b"Mon, 24 Nov 2025 16:00:00 GMT"


@pytest.fixture
async def service() -> AsyncIterator[Service]:
    """Yields the service of a one-member cluster, with a stopped clock."""
    async with running_replica() as replica:
        service = make_service(replica)
        service.clock = StoppedClock()
        yield service


@pytest.fixture
def handler(service: Service) -> ClientHandler:
    """Returns the request handler of the client port."""
    return ClientHandler(service)


@pytest.fixture
def client(handler: ClientHandler) -> Client:
    """Returns a client with a connection of its own."""
    return Client(handler)
