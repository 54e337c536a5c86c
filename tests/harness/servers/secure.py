"""Issues certificates, runs members that use TLS, and sends HTTPS requests."""

import contextlib
import http.client
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path
from urllib.parse import urlencode

import trustme

from tests.harness.clients.wire import FORM
from tests.harness.servers.certificates import CertificateFiles, issue
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.timeouts import TIMEOUT_SECONDS


class Authority:
    """A CA that writes the certificates it issues to a directory."""

    def __init__(self, directory: Path, name: str = "ca") -> None:
        self._directory = directory / name
        self._directory.mkdir()
        self.ca = trustme.CA(organization_name=name)
        self.ca_file = str(self._directory / "ca.pem")
        self.ca.cert_pem.write_to_path(self.ca_file)

    def issue(self, name: str, *hosts: str, expired: bool = False) -> CertificateFiles:
        """Issues a certificate whose common name is `name`."""
        return issue(self.ca, self._directory, name, *hosts, expired=expired)

    def client(self, pair: CertificateFiles | None = None) -> ssl.SSLContext:
        """Returns a client context that trusts this CA and presents the certificate `pair`."""
        context = ssl.create_default_context(cafile=self.ca_file)
        if pair is not None:
            context.load_cert_chain(pair.cert_file, pair.key_file)
        return context

    def client_flags(self, pair: CertificateFiles) -> list[str]:
        """Returns the flags with which a member presents `pair` to its clients."""
        return [f"--cert-file={pair.cert_file}", f"--key-file={pair.key_file}"]

    def peer_flags(self, pair: CertificateFiles) -> list[str]:
        """Returns the flags for mutual TLS between peers with certificates from this CA."""
        return [
            f"--peer-cert-file={pair.cert_file}",
            f"--peer-key-file={pair.key_file}",
            f"--peer-trusted-ca-file={self.ca_file}",
            "--peer-client-cert-auth",
        ]


class SecureServer(Server):
    """A SecureServer has a TLS client port in addition to the plain one that the harness uses."""

    def __init__(self, flags: Sequence[str]) -> None:
        endpoint = Endpoint()
        self._tls = lease_port()
        urls = f"{endpoint.client_url},https://127.0.0.1:{self._tls.port}"
        super().__init__("vard", endpoint, extra_flags=[f"--listen-client-urls={urls}", *flags])

    @property
    def tls_port(self) -> int:
        return self._tls.port

    def close(self) -> None:
        super().close()
        self._tls.release()

    def lines_with(self, text: str) -> list[str]:
        """Returns the log lines that contain `text`."""
        return [line for line in self.log().splitlines() if text in line]


@contextlib.contextmanager
def secure_server(*flags: str) -> Iterator[SecureServer]:
    """Runs a single SecureServer for the duration of a `with` block."""
    server = SecureServer(flags)
    with server:
        server.start()
        yield server


@contextlib.contextmanager
def secure_peers(flags: Sequence[Sequence[str]]) -> Iterator[list[Server]]:
    """Yields one member with an https peer URL per list of flags. They are not started yet."""
    endpoints = [Endpoint(f"n{number}") for number in range(1, len(flags) + 1)]
    urls = [endpoint.peer_url.replace("http:", "https:") for endpoint in endpoints]
    initial_cluster = ",".join(
        f"{endpoint.name}={url}" for endpoint, url in zip(endpoints, urls, strict=True)
    )
    servers = [
        Server(
            "vard",
            endpoint,
            initial_cluster=initial_cluster,
            members=len(flags),
            extra_flags=[
                f"--listen-peer-urls={url}",
                f"--initial-advertise-peer-urls={url}",
                *member_flags,
            ],
        )
        for endpoint, url, member_flags in zip(endpoints, urls, flags, strict=True)
    ]
    try:
        yield servers
    finally:
        for server in servers:
            server.close()


def https_status(port: int, context: ssl.SSLContext, method: str, target: str, **form: str) -> int:
    """Sends a request on a new TLS connection and returns the response status."""
    connection = http.client.HTTPSConnection(
        "127.0.0.1", port, timeout=TIMEOUT_SECONDS, context=context
    )
    body = urlencode(form) or None
    try:
        connection.request(method, target, body, {"Content-Type": FORM} if body else {})
        response = connection.getresponse()
        response.read()
        return response.status
    finally:
        connection.close()


def server_certificate(port: int) -> bytes:
    """Returns the certificate that a TLS port presents, in DER encoding."""
    return ssl.PEM_cert_to_DER_cert(
        ssl.get_server_certificate(("127.0.0.1", port), timeout=TIMEOUT_SECONDS)
    )
