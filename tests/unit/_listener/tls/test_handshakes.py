"""Tests which certificates the TLS contexts accept, and how they reject the others."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import trustme

from tests.harness.servers.certificates import CertificateFiles, handshake, issue, trusting_context
from vard_http._dial.hostnames import common_name
from vard_http._listener.tls import TlsContexts, TlsError, TlsSettings
from vard_http._listener.tls.contexts import HandshakeFailed
from vard_http.client import Tls


def contexts_for(pair: CertificateFiles, **settings: object) -> TlsContexts:
    return TlsContexts(TlsSettings(cert_file=pair.cert_file, key_file=pair.key_file, **settings))  # type: ignore[arg-type]


def test_a_client_that_trusts_the_authority_connects(
    ca: trustme.CA, pair: CertificateFiles
) -> None:
    server_end, client_end = handshake(contexts_for(pair).server_context(), trusting_context(ca))
    assert client_end.version() == "TLSv1.3"
    assert server_end.getpeercert() is None


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [(["http/1.1", "h2"], "h2"), (["h2"], "h2"), (["http/1.1"], "http/1.1")],
)
def test_alpn_prefers_http_2(
    ca: trustme.CA, pair: CertificateFiles, offered: list[str], chosen: str
) -> None:
    client = trusting_context(ca)
    client.set_alpn_protocols(offered)
    _, client_end = handshake(contexts_for(pair).server_context(), client)
    assert client_end.selected_alpn_protocol() == chosen


@pytest.mark.parametrize("mode", ["trusted CA alone", "client-cert-auth"])
def test_a_certificate_from_the_trusted_ca_is_accepted(
    mode: str, ca: trustme.CA, pair: CertificateFiles, ca_file: str, tmp_path: Path
) -> None:
    server = contexts_for(
        pair, trusted_ca_file=ca_file, client_cert_auth=mode == "client-cert-auth"
    )
    alice = issue(ca, tmp_path, "alice")
    server_end, _ = handshake(server.server_context(), trusting_context(ca, alice))
    assert server_end.getpeercert()


@pytest.mark.parametrize(
    ("case", "reason"),
    [
        ("none", "no certificate was presented"),
        ("untrusted", "certificate verify failed: unable to get local issuer certificate"),
        ("expired", "certificate verify failed: certificate has expired"),
    ],
)
def test_any_other_certificate_is_rejected_with_an_alert(
    case: str,
    reason: str,
    ca: trustme.CA,
    untrusted_ca: trustme.CA,
    pair: CertificateFiles,
    ca_file: str,
    tmp_path: Path,
) -> None:
    presented = {
        "none": None,
        "untrusted": issue(untrusted_ca, tmp_path, "bob"),
        "expired": issue(ca, tmp_path, "old", expired=True),
    }[case]
    server = contexts_for(pair, trusted_ca_file=ca_file)
    with pytest.raises(HandshakeFailed) as failed:
        handshake(server.server_context(), trusting_context(ca, presented))
    assert str(failed.value).startswith(f"{reason}; ")
    assert ca_file in str(failed.value)
    assert failed.value.alert


def test_plain_http_gets_no_alert(pair: CertificateFiles) -> None:
    incoming = ssl.MemoryBIO()
    outgoing = ssl.MemoryBIO()
    session = contexts_for(pair).server_context().wrap_bio(incoming, outgoing, server_side=True)
    incoming.write(b"GET / HTTP/1.1\r\n\r\n")
    with pytest.raises(HandshakeFailed, match="plain HTTP on a TLS port") as failed:
        session.do_handshake()
    assert failed.value.alert == b""


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_tls_1_1_is_rejected(ca: trustme.CA, pair: CertificateFiles) -> None:
    client = trusting_context(ca)
    client.minimum_version = ssl.TLSVersion.TLSv1
    client.maximum_version = ssl.TLSVersion.TLSv1_1
    client.set_ciphers("DEFAULT@SECLEVEL=0")
    with pytest.raises(HandshakeFailed, match="unsupported protocol"):
        handshake(contexts_for(pair).server_context(), client)


@pytest.mark.parametrize(
    ("settings", "name", "reason"),
    [
        ({"allowed_cns": ("bob", "alice")}, "alice", ""),
        ({"allowed_cns": ("bob", "alice")}, "eve", 'common name "eve" is not allowed'),
        ({"allowed_hostnames": ("bob.test", "alice.test")}, "alice", ""),
        (
            {"allowed_hostnames": ("alice.test",)},
            "eve",
            'the certificate is not valid for "alice.test"',
        ),
    ],
)
def test_only_the_allowed_name_is_accepted(
    settings: dict[str, str],
    name: str,
    reason: str,
    ca: trustme.CA,
    pair: CertificateFiles,
    ca_file: str,
    tmp_path: Path,
) -> None:
    server = contexts_for(pair, trusted_ca_file=ca_file, **settings).server_context()
    client = trusting_context(ca, issue(ca, tmp_path, name, f"{name}.test"))
    if not reason:
        handshake(server, client)
        return
    with pytest.raises(HandshakeFailed, match=reason):
        handshake(server, client)


def test_the_client_side_also_requires_the_allowed_name(
    ca: trustme.CA, pair: CertificateFiles, ca_file: str, tmp_path: Path
) -> None:
    client_end = contexts_for(pair, trusted_ca_file=ca_file, allowed_cns=("peer",))
    other = contexts_for(issue(ca, tmp_path, "other"))
    with pytest.raises(HandshakeFailed, match='common name "other" is not allowed'):
        handshake(other.server_context(), client_end.client_context())
    peer = contexts_for(issue(ca, tmp_path, "peer"))
    handshake(peer.server_context(), client_end.client_context())


def test_the_client_side_verifies_the_host_name(
    ca: trustme.CA, pair: CertificateFiles, ca_file: str
) -> None:
    security = contexts_for(pair, trusted_ca_file=ca_file)
    with pytest.raises(HandshakeFailed, match="Hostname mismatch"):
        handshake(security.server_context(), security.client_context(), "elsewhere.test")


def test_auto_tls_verifies_no_certificate(pair: CertificateFiles) -> None:
    security = contexts_for(pair, unverified=True)
    handshake(security.server_context(), security.client_context(), "elsewhere.test")


def test_an_intermediate_authority_may_be_the_trusted_one(
    ca: trustme.CA, pair: CertificateFiles, tmp_path: Path
) -> None:
    intermediate = ca.create_child_ca()
    path = tmp_path / "intermediate.pem"
    intermediate.cert_pem.write_to_path(path)
    server = contexts_for(pair, trusted_ca_file=str(path))
    handshake(server.server_context(), trusting_context(ca, issue(intermediate, tmp_path, "alice")))
    with pytest.raises(HandshakeFailed):
        handshake(server.server_context(), trusting_context(ca, issue(ca, tmp_path, "bob")))


@pytest.mark.parametrize(
    ("suites", "version", "chosen"),
    [
        (("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",), "TLSv1_2", "ECDHE-ECDSA-AES256-GCM-SHA384"),
        (("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",), "TLSv1_3", "TLS_AES_256_GCM_SHA384"),
        (("TLS_AES_128_GCM_SHA256",), "TLSv1_3", "TLS_AES_256_GCM_SHA384"),
    ],
)
def test_cipher_suites_apply_only_below_tls_1_3(
    suites: tuple[str, ...], version: str, chosen: str, ca: trustme.CA, pair: CertificateFiles
) -> None:
    client = trusting_context(ca)
    client.maximum_version = ssl.TLSVersion[version]
    server = contexts_for(pair, cipher_suites=suites)
    _, client_end = handshake(server.server_context(), client)
    assert (client_end.cipher() or ("",))[0] == chosen


def test_listing_only_tls_1_3_suites_disables_tls_1_2(
    ca: trustme.CA, pair: CertificateFiles
) -> None:
    client = trusting_context(ca)
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    server = contexts_for(pair, cipher_suites=("TLS_AES_128_GCM_SHA256",))
    with pytest.raises(HandshakeFailed):
        handshake(server.server_context(), client)


def test_unusable_settings_raise_an_error_with_the_reason(
    ca: trustme.CA, pair: CertificateFiles, ca_file: str, tmp_path: Path
) -> None:
    other = issue(ca, tmp_path, "other")
    garbage = tmp_path / "garbage.pem"
    garbage.write_text("no certificate")
    cases = {
        "no such file or directory": TlsSettings(cert_file="/nowhere", key_file=pair.key_file),
        "the private key does not belong to the certificate": TlsSettings(
            cert_file=pair.cert_file, key_file=other.key_file
        ),
        f"{garbage} with key": TlsSettings(cert_file=str(garbage), key_file=pair.key_file),
        f"trusted CA file {garbage}": TlsSettings(
            cert_file=pair.cert_file, key_file=pair.key_file, trusted_ca_file=str(garbage)
        ),
        "cipher suites TLS_RSA_WITH_RC4_128_SHA": TlsSettings(
            cert_file=pair.cert_file,
            key_file=pair.key_file,
            cipher_suites=("TLS_RSA_WITH_RC4_128_SHA",),
        ),
        "AllowedCN and AllowedHostname are mutually exclusive": TlsSettings(
            allowed_cns=("a",), allowed_hostnames=("b",)
        ),
    }
    for text, settings in cases.items():
        with pytest.raises(TlsError) as raised:
            TlsContexts(settings)
        assert text in str(raised.value)


@pytest.mark.parametrize(
    ("limits", "other_limit", "version"),
    [
        ({"min_version": "TLS1.3"}, {"max_version": "TLS1.2"}, "TLSv1.3"),
        ({"max_version": "TLS1.2"}, {"min_version": "TLS1.3"}, "TLSv1.2"),
    ],
)
def test_the_version_limits_apply_in_both_directions(
    limits: dict[str, str],
    other_limit: dict[str, str],
    version: str,
    pair: CertificateFiles,
    ca_file: str,
) -> None:
    limited = contexts_for(pair, trusted_ca_file=ca_file, **limits)
    unlimited = contexts_for(pair, trusted_ca_file=ca_file)
    incompatible = contexts_for(pair, trusted_ca_file=ca_file, **other_limit)
    for server, client in ((limited, unlimited), (unlimited, limited)):
        assert handshake(server.server_context(), client.client_context())[0].version() == version
    for server, client in ((limited, incompatible), (incompatible, limited)):
        with pytest.raises(HandshakeFailed):
            handshake(server.server_context(), client.client_context())


def test_the_client_certificate_is_presented_only_when_dialing(
    ca: trustme.CA, pair: CertificateFiles, ca_file: str, tmp_path: Path
) -> None:
    dialer = issue(ca, tmp_path, "dialer")
    security = contexts_for(
        pair,
        trusted_ca_file=ca_file,
        client_cert_file=dialer.cert_file,
        client_key_file=dialer.key_file,
    )
    server_end, client_end = handshake(security.server_context(), security.client_context())
    assert common_name(server_end.getpeercert()) == "dialer"
    assert common_name(client_end.getpeercert()) == "server"


@pytest.mark.parametrize("dialer", ["member", "client"])
def test_a_wildcard_may_be_followed_by_a_single_label(
    dialer: str, ca: trustme.CA, ca_file: str, tmp_path: Path
) -> None:
    server = contexts_for(issue(ca, tmp_path, "wild", "*.etcd")).server_context()
    context = trusting_context(ca) if dialer == "member" else Tls(ca_file).context()
    handshake(server, context, "m1.etcd")
    for host in ("etcd", "a.m1.etcd", "m1.other", "127.0.0.1"):
        with pytest.raises(ssl.SSLError, match="Hostname mismatch"):
            handshake(server, context, host)


@pytest.mark.parametrize(
    ("host", "reason"), [("elsewhere.test", "Hostname mismatch"), ("localhost", "is not allowed")]
)
def test_a_blocking_socket_checks_the_same_names(
    host: str, reason: str, pair: CertificateFiles, ca_file: str
) -> None:
    server = contexts_for(pair).server_context()
    server.num_tickets = 0  # It would write them to a closed socket.
    client = contexts_for(pair, trusted_ca_file=ca_file, allowed_cns=("peer",)).client_context()
    near, far = socket.socketpair()
    with near, far, ThreadPoolExecutor(1) as thread:
        accepted = thread.submit(server.wrap_socket, far, server_side=True)
        with pytest.raises(HandshakeFailed, match=reason):
            client.wrap_socket(near, server_hostname=host)
        accepted.result().close()


def test_no_context_uses_the_strict_checks_of_python_3_13(
    pair: CertificateFiles, ca_file: str
) -> None:
    security = contexts_for(pair, trusted_ca_file=ca_file)
    for context in (security.server_context(), security.client_context(), Tls(ca_file).context()):
        assert not context.verify_flags & ssl.VERIFY_X509_STRICT
