"""Tests how many iterations of the event loop new connections wait for, on real sockets."""

import asyncio
import errno
import itertools
import resource
import socket
from contextlib import ExitStack
from random import Random

import pytest
import uvloop

from tests.harness.tiers import first_in_smoke
from tests.harness.waiting import until
from vard_http._listener import acceptor, listeners
from vard_http._listener.acceptor import Acceptor
from vard_http._listener.tls import TlsContexts, TlsSettings


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def connect(stack, listening, count):
    """Returns clients that wait in the backlog of `listening`. Each has sent a byte."""
    clients = [
        stack.enter_context(socket.create_connection(listening.getsockname())) for _ in range(count)
    ]
    for client in clients:
        client.sendall(b"G")
    return clients


def iterations_to_serve(stack, count, *, is_secure, one_at_a_time=False):
    """Returns how many iterations pass between the first client's protocol and the last one's."""

    async def count_iterations():
        served_in = []
        transports = []

        class Protocol(asyncio.Protocol):
            def connection_made(self, transport):
                served_in.append(iteration)
                transports.append(transport)

        iteration = 0
        (bound,) = listeners.bind(["http://127.0.0.1:0"])
        connect(stack, bound.socket, count)
        # A port that also takes TLS accepts plain clients as it does the others.
        listening = [bound._replace(secure=is_secure)]
        security = TlsContexts(TlsSettings())
        (server,) = await listeners.serve(
            listening, Protocol, security, one_at_a_time=one_at_a_time
        )
        while len(served_in) < count:
            iteration += 1
            await asyncio.sleep(0)
        await asyncio.sleep(0)
        server.close()
        for transport in transports:
            transport.abort()
        await asyncio.sleep(0)
        return served_in[-1] - served_in[0]

    return uvloop.run(count_iterations())


@pytest.mark.parametrize("is_secure", [False, True])
@pytest.mark.parametrize("seed", first_in_smoke(range(3)))
def test_all_waiting_clients_are_served_together(stack, monkeypatch, is_secure, seed):
    monkeypatch.setattr(acceptor, "SLICE_SECONDS", float("inf"))
    assert iterations_to_serve(stack, Random(seed).randrange(10, 33), is_secure=is_secure) <= 2


@pytest.mark.parametrize("is_secure", [False, True])
@pytest.mark.parametrize("cause", ["time", "descriptors", "one at a time"])
def test_a_slice_ends_early_and_the_next_continues(stack, monkeypatch, is_secure, cause):
    monkeypatch.setattr(acceptor, "SLICE_SECONDS", 0 if cause == "time" else float("inf"))
    monkeypatch.setattr(acceptor, "SLICE_INTERVAL_SECONDS", 0)
    if cause == "descriptors":
        monkeypatch.setattr(acceptor, "SPARE_FILES", resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    single = cause == "one at a time"
    # Without TLS, uvloop accepts one connection beside each slice.
    expected = 19 if is_secure or single else 9
    assert iterations_to_serve(stack, 20, is_secure=is_secure, one_at_a_time=single) >= expected


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENOBUFS, errno.ECONNABORTED])
async def test_accepting_continues_after_an_error(stack, monkeypatch, code):
    monkeypatch.setattr(acceptor, "RETRY_SECONDS", 0)
    calls = itertools.count()

    class Failing(socket.socket):
        def accept(self):
            if next(calls) % 2:
                raise OSError(code, "injected")
            return super().accept()

    listening = Failing()
    listening.bind(("127.0.0.1", 0))
    listening.listen()
    connect(stack, listening, 5)
    accepted = []

    def on_accept(connection, address):
        accepted.append(stack.enter_context(connection))

    running = Acceptor(listening, on_accept, lambda: 10)
    await until(lambda: len(accepted) == 5)
    running.close()
    running.close()
    assert listening.fileno() == -1


@pytest.mark.parametrize("is_secure", [False, True])
@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["uvloop", "asyncio"])
def test_a_protocol_learns_of_its_connections_end_whenever_the_server_closes(stack, run, is_secure):
    """One that does not would go on to write, and uvloop raises for a closed transport."""

    async def close_after(iterations):
        connected = {}

        class Protocol(asyncio.Protocol):
            def connection_made(self, transport):
                connected[self] = transport

            def connection_lost(self, error):
                connected.pop(self, None)

        (bound,) = listeners.bind(["http://127.0.0.1:0"])
        connect(stack, bound.socket, 3)
        listening = [bound._replace(secure=is_secure)]
        (server,) = await listeners.serve(listening, Protocol, TlsContexts(TlsSettings()))
        for _ in range(iterations):
            await asyncio.sleep(0)
        server.close()
        await asyncio.sleep(0)  # One that uvloop has just accepted gets its protocol now.
        established = list(connected.values())
        for _ in range(10):
            await asyncio.sleep(0)
            for transport in connected.values():
                transport.write(b"deferred")
        for transport in established:
            transport.abort()
        await until(lambda: not connected)

    for iterations in range(12):
        run(close_after(iterations))
