"""Runs a member of a site from a copy of its folder, as `vard-http install` does."""

import http.client
import ssl
import sys
from contextlib import closing

import msgspec

from tests.harness.servers.ports import lease_consecutive_ports
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._cli.deploy.bundle import read_bundle
from vard_http._util.files import atomic_write


class Machine(Server):
    """Has the three ports of a site's member, and a directory for its files and its data."""

    def __init__(self, name):
        super().__init__("vard", Endpoint(name))
        self.name = name
        self._leases = lease_consecutive_ports(3)
        self.client_port, self.peer_port, _ = (lease.port for lease in self._leases)
        self.argument = f"{name}=127.0.0.1:{self.client_port}"
        self.url = f"https://127.0.0.1:{self.client_port}"
        self.peer_url = f"https://127.0.0.1:{self.peer_port}"

    def command(self):
        return [sys.executable, "-m", self.module, f"--config-file={self.directory}/config.yaml"]

    def install(self, site):
        """Copies the member's certificates and lists, and its settings for the next start."""
        folder = site / self.name
        written = msgspec.yaml.decode((folder / "vard-http.yaml").read_bytes())
        settings = {
            name: str(self.directory / value) if name.endswith(("-file", "-dir")) else value
            for name, value in written.items()
        }
        files = {**read_bundle(folder).files, "config.yaml": msgspec.yaml.encode(settings)}
        for name, content in files.items():
            with atomic_write(self.directory / name) as file:
                file.write(content)

    def close(self):
        super().close()
        for lease in self._leases:
            lease.release()


def identity(folder, *, peer=False):
    """Returns a TLS context that keeps the certificate which a site's folder has now."""
    context = ssl.create_default_context(cafile=folder / ("peer-ca.pem" if peer else "ca.pem"))
    stem = f"{folder.name}-peer" if peer else folder.name
    context.load_cert_chain(folder / f"{stem}.pem", folder / f"{stem}-key.pem")
    return context


def status_of(port, context, method, path, body=None, headers=None):
    """Returns the status of a request on a new connection, or None if the member ends that."""
    connection = http.client.HTTPSConnection(
        "127.0.0.1", port, context=context, timeout=TIMEOUT_SECONDS
    )
    with closing(connection):
        try:
            connection.request(method, path, body, headers or {})
            return connection.getresponse().status
        except ssl.SSLError, ConnectionResetError, BrokenPipeError:
            return None
