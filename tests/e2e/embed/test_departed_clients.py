"""A closed connection and a half-closed one look alike, but only one of them still wants work."""

import socket
import threading
from urllib.parse import urlsplit

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._statemachine.v2.listing import ListingRenderer
from vard_http.embed import Server

pytestmark = pytest.mark.ci


class SlowListing:
    def __init__(self):
        self.may_end = threading.Event()
        self.has_ended = threading.Event()
        self.body = b""

    def render_slice(self, renderer):
        if not self.may_end.is_set():
            return b""
        renderer._open.clear()
        return self.body


@pytest.fixture
def listing(monkeypatch):
    slow = SlowListing()
    monkeypatch.setattr(ListingRenderer, "render_slice", lambda self: slow.render_slice(self))
    monkeypatch.setattr(ListingRenderer, "close", lambda _: slow.has_ended.set())
    return slow


@pytest.fixture
def client(listing):
    with Server() as server:
        address = ("127.0.0.1", urlsplit(server.endpoint).port)
        with socket.create_connection(address, TIMEOUT_SECONDS) as connection:
            connection.sendall(b"GET /v2/keys/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
            yield connection


def test_a_listing_is_dropped_when_its_client_closes(listing, client):
    client.close()
    assert listing.has_ended.wait(TIMEOUT_SECONDS)


@pytest.mark.parametrize("size", [10, 100_000, 1_000_000])
def test_a_client_that_half_closes_gets_its_whole_response(listing, client, size):
    listing.body = b"x" * size
    client.shutdown(socket.SHUT_WR)
    with client.makefile("rb") as stream:
        response = stream.read(3)
        listing.may_end.set()
        response += stream.read()
    assert response.startswith(b"HTTP/1.1 200 OK\r\n")
    assert response.partition(b"\r\n\r\n")[2].count(b"x") == size
