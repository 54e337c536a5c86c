"""Probes tell a source that has stopped from one that may serve other clients."""

import asyncio
import socket

import pytest
import trustme

from tests.harness.servers.processes import Server
from tests.harness.servers.standby import CHECK_ERRORS
from tests.harness.waiting import wait_until
from vard_http._dial.tls import Tls
from vard_http._standby.probing import Port, probe, probe_port
from vard_http._standby.source import Source

pytestmark = pytest.mark.etcd


@pytest.fixture(autouse=True)
def bystanders():
    """They have no certificate."""


def test_a_rejected_certificate_is_not_taken_for_a_stop(tmp_path):
    def issue(name):
        authority = trustme.CA()
        ca_file, file = str(tmp_path / f"{name}-ca.pem"), str(tmp_path / f"{name}.pem")
        authority.cert_pem.write_to_path(ca_file)
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(file)
        return ca_file, file

    def probe_with(*files):
        return asyncio.run(probe(Source([url], Tls(*files), "", ""), url))

    def serves():
        assert probe_with(ca, own, own).cluster_id

    (ca, own), (other_ca, other) = issue("own"), issue("other")
    with Server("etcd") as etcd:
        url = f"https://127.0.0.1:{etcd.port}"
        etcd.extra_flags = (
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--cert-file={own}",
            f"--key-file={own}",
            f"--trusted-ca-file={ca}",
            "--client-cert-auth",
        )
        etcd.spawn()
        wait_until(serves, stops_raising=CHECK_ERRORS)
        # With TLS 1.3, the alert races with the client's first write.
        for files in [(ca,), (ca, other, other), (other_ca, own, own)] * 20:
            found = probe_with(*files)
            assert (found.responds, found.cluster_id) == (True, 0), found
        etcd.kill()
        assert not probe_with(ca).responds


def test_a_unix_socket_shows_a_stop(tmp_path, monkeypatch):
    def port():
        return asyncio.run(probe_port("unix://source:1"))

    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("source:1")
        listener.listen()
        assert port() is Port.OPEN
    assert port() is Port.REFUSES
    (tmp_path / "source:1").unlink()
    assert port() is Port.REFUSES
