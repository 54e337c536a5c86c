"""Tests that expiry is logged, and that TLS errors name the file, the cause and the remedy."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import pytest
import trustme
from cryptography.hazmat.primitives import serialization
from hypothesis import given, settings
from hypothesis import strategies as st
from structlog.testing import capture_logs

from tests.harness.servers.certificates import LONG_AGO, handshake, issue
from vard_http._dial import pem
from vard_http._dial.errors import describe_error
from vard_http._dial.tls import Tls
from vard_http._dial.validity import Validity, first_to_expire
from vard_http._listener.tls import TlsContexts, TlsError, TlsSettings, expiry, security
from vard_http._listener.tls.contexts import HandshakeFailed
from vard_http._util import clocks
from vard_http.embed import Server

MISTAKES = {
    "is empty; ": lambda _: b"",
    "DER format, not PEM; ": lambda block: block.der,
    "in PEM format; ": lambda block: block.encode()[:100].encode(),
    "not swapped": lambda block: block._replace(label="PUBLIC KEY").encode().encode(),
    "damaged": lambda block: block._replace(der=block.der[:50]).encode().encode(),
}


def as_member(ca_file, cert_file, key_file):
    return TlsContexts(TlsSettings(cert_file=cert_file, key_file=key_file, trusted_ca_file=ca_file))


def as_client(*files):
    return Tls(*files).context()


@pytest.mark.parametrize("load", [as_member, as_client])
@pytest.mark.parametrize("position", range(3))
@pytest.mark.parametrize("message", MISTAKES)
def test_an_unusable_file_is_named(load, position, message, ca_file, pair):
    files = (ca_file, pair.cert_file, pair.key_file)
    path = Path(files[position])
    path.write_bytes(MISTAKES[message](next(pem.parse_blocks(path.read_bytes()))))
    with pytest.raises((TlsError, ssl.SSLError), match=f"{path}.*{message}"):
        load(*files)


@pytest.mark.parametrize("load", [as_member, as_client])
@pytest.mark.parametrize("key_type", trustme.KeyType)
def test_the_wrong_key_is_named(load, key_type, ca_file, pair):
    trustme.CA(key_type=key_type).private_key_pem.write_to_path(pair.key_file)
    with pytest.raises((TlsError, ssl.SSLError), match=f"{pair.key_file}.*does not belong.*; use"):
        load(ca_file, pair.cert_file, pair.key_file)


def test_a_member_does_not_prompt_for_an_encrypted_key(ca_file, pair):
    path = Path(pair.key_file)
    key = serialization.load_pem_private_key(path.read_bytes(), None)
    form = (serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8)
    path.write_bytes(key.private_bytes(*form, serialization.BestAvailableEncryption(b"secret")))
    with pytest.raises(TlsError, match="the key is encrypted; decrypt"):
        as_member(ca_file, pair.cert_file, pair.key_file)


def test_a_rejected_client_names_its_expired_certificate(ca, ca_file, pair, tmp_path):
    old = issue(ca, tmp_path, "old", expired=True)
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    context = as_member(ca_file, pair.cert_file, pair.key_file).server_context()
    server = context.wrap_bio(to_server, to_client, server_side=True)
    context = as_client(ca_file, old.cert_file, old.key_file)
    client = context.wrap_bio(to_client, to_server, server_hostname="localhost")
    for end in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            end.do_handshake()
    client.do_handshake()
    with pytest.raises(HandshakeFailed) as rejection:
        server.do_handshake()
    to_client.write(rejection.value.alert)
    with pytest.raises(ssl.SSLError) as failure:
        client.read()
    assert f"{old.cert_file} expired on 2002-01-01 00:00 UTC: renew" in describe_error(
        failure.value
    )


def test_a_mismatch_lists_the_names_of_the_certificate(ca_file, pair):
    server = as_member("", pair.cert_file, pair.key_file).server_context()
    with pytest.raises(ssl.SSLError, match=r"CN=.*names: localhost, 127.0.0.1\); connect to"):
        handshake(server, as_client(ca_file), "other.test")


@settings(max_examples=40, derandomize=True)
@given(
    st.datetimes(datetime(2002, 1, 1), datetime(2100, 1, 1)),
    st.text("aé -", min_size=1, max_size=30),
)
def test_dates_and_subjects_are_read_as_cryptography_wrote_them(end, name):
    ca = trustme.CA()
    leaf = ca.issue_cert("a.test", common_name=name, not_before=LONG_AGO, not_after=end)
    found = first_to_expire(ca.cert_pem.bytes() + leaf.private_key_and_cert_chain_pem.bytes())
    assert found[1:] == (LONG_AGO, end.replace(microsecond=0, tzinfo=UTC), name)
    assert found.subject.endswith(f",CN={name}")


def test_a_renewed_ca_supersedes_the_old_one(ca):
    same = {"organization_unit_name": "same", "not_before": LONG_AGO}
    versions = [ca.issue_cert("a.test", not_after=datetime(y, 1, 1), **same) for y in (2090, 2002)]
    content = b"".join(each.cert_chain_pems[0].bytes() for each in versions)
    assert first_to_expire(content, is_bundle=True).not_after.year == 2090


def test_expired_files_are_logged_at_the_start(ca, tmp_path):
    own, trusted = (issue(ca, tmp_path, name, expired=True) for name in ("own", "trusted"))
    with capture_logs() as lines:
        as_member(trusted.cert_file, own.cert_file, own.key_file)
    assert [line["path"] for line in lines] == [own.cert_file, trusted.cert_file]
    assert all("expired on 2002" in line["event"] for line in lines)


def test_the_warning_begins_30_days_before_and_repeats_daily(monkeypatch):
    now = datetime(2030, 1, 1, tzinfo=UTC)
    files = {str(days): Validity("", LONG_AGO, now + timedelta(days)) for days in (29, 31.5)}
    log = expiry.ExpiryLog()
    with capture_logs() as lines:
        for hours in (0, 1, 24):
            monkeypatch.setattr(clocks, "time", lambda hours=hours: now.timestamp() + hours * 3600)
            log.check(files)
    assert [(line["log_level"], line["path"]) for line in lines] == [("warning", "29")] * 2


async def test_the_warning_needs_no_handshake_or_restart(pair, monkeypatch):
    contexts = as_member("", pair.cert_file, pair.key_file)
    monkeypatch.setattr(security, "EXPIRY_CHECK_SECONDS", 0)
    monkeypatch.setattr(Validity, "remaining_seconds", lambda _: 86_400)
    logged = asyncio.Queue()
    monkeypatch.setattr(expiry, "log", mock.Mock(warning=lambda text, **_: logged.put_nowait(text)))
    watch = asyncio.create_task(contexts.watch_expiry())
    assert "expires in 1.0 days" in await logged.get()
    watch.cancel()


def test_the_line_about_readiness_names_an_expired_certificate(ca, tmp_path, caplog):
    old = issue(ca, tmp_path, "old", expired=True)
    with caplog.at_level("INFO"), Server(cert_file=old.cert_file, key_file=old.key_file):
        (line,) = (message for message in caplog.messages if "ready to serve" in message)
    assert "expired on" in line
    assert old.cert_file in line
