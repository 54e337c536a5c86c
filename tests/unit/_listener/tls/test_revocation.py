"""Tests that certificates on a revocation list are rejected."""

import asyncio
from pathlib import Path

import pytest
import trustme

from tests.harness.servers.certificates import (
    CertificateFiles,
    handshake,
    issue,
    revoke,
    serials,
    trusting_context,
)
from vard_http._dial.dialing import create_connection
from vard_http._listener.tls import ReloadingContext, TlsContexts, TlsSettings
from vard_http._listener.tls.contexts import HandshakeFailed
from vard_http._listener.tls.self_test import SelfTest


@pytest.fixture
def crl(tmp_path: Path) -> Path:
    return tmp_path / "crl"


@pytest.fixture
def security(pair: CertificateFiles, ca_file: str, crl: Path) -> TlsContexts:
    return TlsContexts(
        TlsSettings(
            cert_file=pair.cert_file,
            key_file=pair.key_file,
            trusted_ca_file=ca_file,
            crl_file=str(crl),
        )
    )


@pytest.mark.parametrize("pem", [True, False])
def test_a_certificate_is_rejected_once_it_is_revoked(
    pem: bool, security: TlsContexts, crl: Path, ca: trustme.CA, tmp_path: Path
) -> None:
    alice = issue(ca, tmp_path, "alice")
    client = trusting_context(ca, alice)
    revoke(crl, 1, pem=pem)
    handshake(security.server_context(), client)
    revoke(crl, 1, *serials(alice), pem=pem)
    with pytest.raises(HandshakeFailed, match=f"serial {serials(alice)[0]:x} revoked"):
        handshake(security.server_context(), client)


def test_a_revoked_intermediate_ca_is_rejected(
    security: TlsContexts, crl: Path, ca: trustme.CA, tmp_path: Path
) -> None:
    alice = issue(ca.create_child_ca(), tmp_path, "alice")
    _, intermediate = serials(alice)
    revoke(crl, intermediate)
    with pytest.raises(HandshakeFailed, match=f"serial {intermediate:x} revoked"):
        handshake(security.server_context(), trusting_context(ca, alice))


@pytest.mark.parametrize("content", [None, b"nonsense"])
def test_all_clients_are_rejected_if_the_list_is_unreadable(
    content: bytes | None, security: TlsContexts, crl: Path, ca: trustme.CA, tmp_path: Path
) -> None:
    if content is not None:
        crl.write_bytes(content)
    with pytest.raises(HandshakeFailed, match="no usable revocation list"):
        handshake(security.server_context(), trusting_context(ca, issue(ca, tmp_path, "alice")))


async def test_a_server_is_left_and_not_dialed_again_once_it_is_revoked(
    security, crl, ca, tmp_path, monkeypatch
):
    monkeypatch.setattr("vard_http._listener.tls.security.REVOCATION_CHECK_SECONDS", 0.01)
    revoke(crl, 1)
    alice, eve = (issue(ca, tmp_path, name) for name in ("alice", "eve"))

    async def serve(pair):
        tls = TlsContexts(TlsSettings(cert_file=pair.cert_file, key_file=pair.key_file))
        loop = asyncio.get_running_loop()
        return await loop.create_server(asyncio.Protocol, "127.0.0.1", ssl=tls.server_context())

    async def dial(server):
        reader = asyncio.StreamReader()
        transport, _ = await create_connection(
            lambda: asyncio.StreamReaderProtocol(reader),
            *server.sockets[0].getsockname(),
            ReloadingContext(security.client_context),
        )
        return transport, reader

    async with await serve(alice) as good, await serve(eve) as bad:
        kept, _ = await dial(good)
        _, revoked = await dial(bad)
        revoke(crl, serials(eve)[0])
        assert await revoked.read() == b""
        with pytest.raises(HandshakeFailed, match="revoked by"):
            await dial(bad)
        assert not kept.is_closing()
        kept.abort()
        bad.abort_clients()


def test_a_member_reports_that_its_own_certificate_is_revoked(security, crl, pair):
    test = SelfTest(security)
    revoke(crl, 1)
    assert test.find_problem(["https://127.0.0.1:2380"]) == ""
    revoke(crl, 1, serials(pair)[0])
    assert "revoked by" in test.find_problem(["https://127.0.0.1:2380"])
