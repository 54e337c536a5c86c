from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.unit.httpapi.support import Client, client_handler, make_service, running_replica
from vard_http.httpapi.handler import ClientHandler
from vard_http.net import DateClock
from vard_http.v2.api.service import Service


class StoppedClock(DateClock):
    """It is always the same second."""

    def date(self) -> bytes:
        return b"Mon, 24 Nov 2025 16:00:00 GMT"


@pytest.fixture
async def service() -> AsyncIterator[Service]:
    """That of a cluster of one, with a clock that stands still."""
    async with running_replica() as node:
        service = make_service(node)
        service.clock = StoppedClock()
        yield service


@pytest.fixture
async def site(service: Service) -> AsyncIterator[ClientHandler]:
    """What a client's connection asks."""
    async with client_handler(service) as site:
        yield site


@pytest.fixture
def client(site: ClientHandler) -> Client:
    """One on a connection of its own."""
    return Client(site)
