"""Checks that a connection is made to whichever address of a host works."""

import asyncio
import socket

import pytest
import uvloop

from vard_http._dial import dialing


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening.getsockname()


@pytest.fixture
def closed():
    """Yields an address that rejects connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield unused.getsockname()


@pytest.fixture
def resolve_to(monkeypatch):
    """Returns a function that sets the addresses of every name."""

    def set_addresses(*addresses):
        def getaddrinfo(*_, **__):
            return [
                (
                    socket.AF_INET6 if ":" in each[0] else socket.AF_INET,
                    socket.SOCK_STREAM,
                    0,
                    "",
                    each,
                )
                for each in addresses
            ]

        monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)

    return set_addresses


async def test_an_address_that_rejects_the_connection_is_skipped(resolve_to, closed, listener):
    resolve_to(closed, listener)
    with await dialing.connect("member.test", 1) as connection:
        assert connection.getpeername() == listener


async def test_ipv4_is_tried_while_the_first_ipv6_address_is_silent(
    resolve_to, listener, monkeypatch
):
    connect_to = dialing.open_tcp
    abandoned = asyncio.Queue()

    async def drop_ipv6(address):
        if address[0] == socket.AF_INET:
            return await connect_to(address)
        try:
            await asyncio.Event().wait()
        finally:
            abandoned.put_nowait(address[4])

    monkeypatch.setattr(dialing, "open_tcp", drop_ipv6)
    resolve_to(("::1", 1), ("::1", 2), listener)
    with await dialing.connect("member.test", 1) as connection:
        assert connection.getpeername() == listener
    assert await abandoned.get() == ("::1", 1)


async def test_the_error_names_the_cause(closed):
    with pytest.raises(ConnectionRefusedError, match="Connection refused"):
        await dialing.connect(*closed)


def test_uvloop_connects_to_a_link_local_address_within_its_zone(monkeypatch):
    destinations = []

    class Recording(socket.socket):
        def __init__(self, *_):
            super().__init__()  # This needs no IPv6.

        family = socket.AF_INET6

        def connect(self, address):
            destinations.append(address)

    async def dial(url):
        monkeypatch.setattr(socket, "socket", Recording)
        parts = dialing.split_url(url)
        (await dialing.connect(dialing.host_of(parts), dialing.port_of(parts))).close()

    index, name = socket.if_nameindex()[0]
    uvloop.run(dial(f"http://[fe80::1%25{name}]:2380"))
    assert [address[1:] for address in destinations] == [(2380, 0, index)]
