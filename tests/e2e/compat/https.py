"""Runs one etcd or vard_http member that requires client certificates."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Kind, Server
from tests.harness.servers.secure import Authority


class HttpsServer(Server):
    """Advertises a TLS port, and also listens on a plain port for the harness."""

    def __init__(self, kind: Kind, flags: Sequence[str]) -> None:
        endpoint = Endpoint()
        self._tls_lease = lease_port()
        urls = (
            f"--listen-client-urls={endpoint.client_url},{self.https_url}",
            f"--advertise-client-urls={self.https_url}",
        )
        super().__init__(kind, endpoint, extra_flags=[*urls, *flags])

    @property
    def https_port(self) -> int:
        return self._tls_lease.port

    @property
    def https_url(self) -> str:
        return f"https://127.0.0.1:{self._tls_lease.port}"

    def close(self) -> None:
        super().close()
        self._tls_lease.release()


@contextmanager
def https_server(kind: Kind, authority: Authority) -> Iterator[HttpsServer]:
    """Runs a member that trusts `authority` for the duration of a `with` block."""
    flags = [
        *authority.client_flags(authority.issue(kind, "127.0.0.1")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
    ]
    server = HttpsServer(kind, flags)
    with server:
        server.start()
        yield server


def client_files(authority: Authority) -> dict[str, str]:
    """Issues a client certificate, and returns the paths for `{ca}`, `{cert}` and `{key}`."""
    client = authority.issue("client")
    return {"ca": authority.ca_file, "cert": str(client.cert_file), "key": str(client.key_file)}
