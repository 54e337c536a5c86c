"""Tests certificate, key, CA and CRL files as editors, templates and Windows write them."""

import textwrap
from pathlib import Path

import pytest

from tests.harness.servers.certificates import handshake, issue, revoke, serials, trusting_context
from tests.harness.tiers import first_in_smoke
from vard_http._dial import pem
from vard_http._listener.tls import TlsContexts, TlsSettings
from vard_http._listener.tls.contexts import HandshakeFailed
from vard_http.client import Tls

COMMENT = "# Müller GmbH Root CA\n"


def before_each_block(text, prefix):
    return text.replace("-----BEGIN", prefix + "-----BEGIN")


def without_line_breaks(text):
    return "".join(f"\n{line}\n" if "-----" in line else line for line in text.splitlines())


FORMS = {
    "UTF-8 comment": lambda text: before_each_block(text, COMMENT).encode(),
    "Latin-1 comment": lambda text: before_each_block(text, COMMENT).encode("latin-1"),
    "PKCS#12 attributes": lambda text: before_each_block(text, "Bag Attributes\n a: b\n").encode(),
    "byte order marks": lambda text: before_each_block(text, "\N{BYTE ORDER MARK}").encode(),
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "indented": lambda text: textwrap.indent(text, "    ").encode(),
    "trailing spaces and blank lines": lambda text: text.replace("\n", " \t\n\n").encode(),
    "no final line ending": lambda text: text.replace("\n-----BEGIN", "-----BEGIN")[:-1].encode(),
    "long lines": lambda text: without_line_breaks(text).encode(),
}


@pytest.mark.parametrize("form", first_in_smoke(FORMS))
def test_every_kind_of_file_is_read_in_this_form(form, ca, untrusted_ca, tmp_path):
    # Each file but the key has two blocks, and the second one is needed.
    chain = issue(ca.create_child_ca(), tmp_path, "chain")
    revoked = issue(ca, tmp_path, "revoked")
    bundle = tmp_path / "bundle.pem"
    bundle.write_bytes(untrusted_ca.cert_pem.bytes() + ca.cert_pem.bytes())
    crl = tmp_path / "crl.pem"
    revoke(crl, 1)
    first_list = crl.read_text()
    revoke(crl, *serials(revoked))
    crl.write_text(first_list + crl.read_text())
    for path in (Path(chain.cert_file), Path(chain.key_file), bundle, crl):
        path.write_bytes(FORMS[form](path.read_text()))

    settings = TlsSettings(
        cert_file=chain.cert_file,
        key_file=chain.key_file,
        trusted_ca_file=str(bundle),
        crl_file=str(crl),
    )
    server = TlsContexts(settings).server_context()
    handshake(server, Tls(bundle, chain.cert_file, chain.key_file).context())
    with pytest.raises(HandshakeFailed, match=r"serial \w+ revoked"):
        handshake(server, trusting_context(ca, revoked))


def test_the_key_may_be_in_the_certificate_file(ca, pair, ca_file, tmp_path):
    combined = tmp_path / "combined.pem"
    combined.write_text(Path(pair.key_file).read_text() + Path(pair.cert_file).read_text())
    path = str(combined)
    security = TlsContexts(TlsSettings(cert_file=path, key_file=path, trusted_ca_file=ca_file))
    server_end, _ = handshake(security.server_context(), Tls(ca_file, combined).context())
    assert server_end.getpeercert()


@pytest.mark.parametrize(
    "disable",
    [
        lambda text: textwrap.indent(text, "# "),
        lambda text: "#" + text,
        lambda text: text[:200] + "\n",
        lambda text: text[:200] + "!" + text[200:],
    ],
    ids=["commented out", "first line commented out", "truncated", "damaged"],
)
def test_a_disabled_or_damaged_certificate_is_not_trusted(disable, ca, untrusted_ca):
    trusted = ca.cert_pem.bytes().decode()
    bundle = disable(untrusted_ca.cert_pem.bytes().decode()) + trusted
    assert pem.certificates(bundle.encode()) == trusted
