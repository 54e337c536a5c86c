"""Tests how a TLS port accepts and rejects connections, on real sockets."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import cast

import pytest
import trustme
import uvloop
from structlog.testing import capture_logs

from tests.harness.servers.certificates import (
    CertificateFiles,
    issue,
    revoke,
    serials,
    trusting_context,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._listener.tls import TlsContexts, TlsServer, TlsSettings, server


class Echo(asyncio.Protocol):
    """Echoes the data it receives, and then hands the transport to a new protocol."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)
        second = Echo()
        self.transport.set_protocol(second)
        second.connection_made(self.transport)


@contextlib.asynccontextmanager
async def serving(security: TlsContexts, *, plain: bool = False) -> AsyncIterator[int]:
    """Runs an echo server and yields its port."""
    listening = socket.create_server(("127.0.0.1", 0))
    listening.setblocking(False)
    port: int = listening.getsockname()[1]
    running = TlsServer(listening, Echo, security, plain=plain)
    try:
        yield port
    finally:
        running.close()


async def exchange(port: int, context: ssl.SSLContext | None, *pieces: bytes) -> bytes:
    """Sends each piece, reads its echo, and returns all that was received."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    received = b""
    try:
        for piece in pieces:
            writer.write(piece)
            received += await reader.read(100)
        return received
    finally:
        writer.transport.abort()


@pytest.fixture
def settings(pair: CertificateFiles) -> TlsSettings:
    return TlsSettings(cert_file=pair.cert_file, key_file=pair.key_file)


async def test_bytes_reach_the_protocol_and_its_successor(
    settings: TlsSettings, ca: trustme.CA
) -> None:
    async with serving(TlsContexts(settings)) as port:
        assert await exchange(port, trusting_context(ca), b"one", b"two") == b"onetwo"


def connect_twice(port: int, context: ssl.SSLContext) -> bool:
    """Returns whether the second of two connections has resumed the first one's session."""
    session = None
    for _ in range(2):
        plain = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        with context.wrap_socket(plain, server_hostname="127.0.0.1", session=session) as client:
            client.sendall(b"one")
            assert client.recv(100) == b"one"
            session, is_resumed = client.session, client.session_reused
            client.unwrap()
    plain = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
    with context.wrap_socket(plain, server_hostname="127.0.0.1") as client:
        client.unwrap()  # The ticket has to precede the server's close_notify.
    return bool(is_resumed)


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["uvloop", "asyncio"])
@pytest.mark.parametrize("needs_certificate", [False, True])
def test_a_ticket_resumes_a_session_without_a_certificate(
    run, needs_certificate, ca, ca_file, pair
):
    context = trusting_context(ca)
    context.load_cert_chain(pair.cert_file, pair.key_file)
    authority = {"trusted_ca_file": ca_file} if needs_certificate else {}
    settings = TlsSettings(cert_file=pair.cert_file, key_file=pair.key_file, **authority)

    async def is_resumed():
        async with serving(TlsContexts(settings)) as port:
            return await asyncio.to_thread(connect_twice, port, context)

    assert run(is_resumed()) is not needs_certificate


def test_the_ticket_precedes_a_record_that_a_read_produces(settings, ca):
    """Such a record is an alert, or the reply to a key update, which Python cannot send."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = trusting_context(ca).wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    session = TlsContexts(settings).server_context().wrap_bio(to_server, to_client, True)
    for side in (client, session):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    session.do_handshake()
    client.write(b"one")
    assert session.read() == b"one"
    assert not to_client.pending
    client.write(b"two")
    record = to_server.read()
    to_server.write(record[:-1] + bytes([record[-1] ^ 1]))
    with pytest.raises(ssl.SSLError):
        session.read()
    with pytest.raises(ssl.SSLError, match="ALERT_BAD_RECORD_MAC"):
        client.read()


async def test_plain_http_is_closed_silently_and_logged_once(settings: TlsSettings) -> None:
    with capture_logs() as lines:
        async with serving(TlsContexts(settings)) as port:
            assert await exchange(port, None, b"GET / HTTP/1.1\r\n\r\n") == b""
    assert len(lines) == 1
    assert '(error "plain HTTP on a TLS port; use https://' in lines[0]["event"]


async def test_a_shared_port_accepts_plain_and_tls_connections(
    settings: TlsSettings, ca: trustme.CA
) -> None:
    async with serving(TlsContexts(settings), plain=True) as port:
        assert await exchange(port, None, b"plain", b"!") == b"plain!"
        assert await exchange(port, trusting_context(ca), b"secret", b"!") == b"secret!"


async def test_a_rejected_client_receives_the_alert(
    pair: CertificateFiles, ca: trustme.CA, ca_file: str
) -> None:
    settings = TlsSettings(
        cert_file=pair.cert_file, key_file=pair.key_file, trusted_ca_file=ca_file
    )
    with capture_logs() as lines:
        async with serving(TlsContexts(settings)) as port:
            with pytest.raises(ssl.SSLError, match="certificate required"):
                await exchange(port, trusting_context(ca), b"hello")
    assert len(lines) == 1
    assert '(error "no certificate was presented; give' in lines[0]["event"]


async def test_an_unusable_revocation_list_ends_no_connection(
    pair: CertificateFiles,
    ca: trustme.CA,
    ca_file: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "REVOCATION_CHECK_SECONDS", 0.01)
    crl = tmp_path / "crl"
    revoke(crl, 1)
    security = TlsContexts(
        TlsSettings(
            cert_file=pair.cert_file,
            key_file=pair.key_file,
            trusted_ca_file=ca_file,
            crl_file=str(crl),
        )
    )
    read_list = security.revoked_serials
    was_read = asyncio.Event()

    def read_and_report() -> frozenset[int]:
        was_read.set()
        return read_list()

    alice = issue(ca, tmp_path, "alice")
    async with serving(security) as port:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", port, ssl=trusting_context(ca, alice)
        )
        writer.write(b"1")
        assert await reader.read(1) == b"1"
        crl.write_bytes(b"half written")
        monkeypatch.setattr(security, "revoked_serials", read_and_report)
        await was_read.wait()
        writer.write(b"2")
        assert await reader.read(1) == b"2"
        revoke(crl, *serials(alice))
        assert await reader.read() == b""
        writer.transport.abort()


async def test_a_silent_client_times_out(
    settings: TlsSettings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "HANDSHAKE_TIMEOUT_SECONDS", 0.05)
    with capture_logs() as lines:
        async with serving(TlsContexts(settings)) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            assert await reader.read() == b""
            writer.close()
    assert len(lines) == 1
    assert lines[0]["event"].endswith('(error "no handshake within 0.05 s")')


async def test_a_disconnect_during_the_handshake_is_logged_once(
    settings: TlsSettings,
) -> None:
    with capture_logs() as lines:
        async with serving(TlsContexts(settings)) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"\x16\x03\x01")
            writer.write_eof()
            await reader.read()
            writer.close()
    assert len(lines) == 1
    assert lines[0]["event"].endswith('(error "connection closed during the handshake")')


@pytest.mark.parametrize(("host", "allowed"), [("127.0.0.1", True), ("127.0.0.9", False)])
async def test_a_peer_must_connect_from_an_address_in_its_certificate(
    host: str, allowed: bool, pair: CertificateFiles, ca: trustme.CA, ca_file: str, tmp_path: Path
) -> None:
    settings = TlsSettings(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        trusted_ca_file=ca_file,
        check_address=True,
    )
    client = trusting_context(ca, issue(ca, tmp_path, "peer", host))
    with capture_logs() as lines:
        async with serving(TlsContexts(settings)) as port:
            received = b""
            with contextlib.suppress(OSError):
                received = await exchange(port, client, b"hello")
    assert received == (b"hello" if allowed else b"")
    assert len(lines) == (0 if allowed else 1)
