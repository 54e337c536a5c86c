"""Runs kube-apiserver on a given store, and sends requests to it."""

import contextlib
import http.client
import json
import secrets
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from tests.e2e.kubernetes.process import HOST, Process, to_flags
from tests.harness.servers.ports import lease_port
from tests.harness.servers.secure import Authority

REQUEST_TIMEOUT_SECONDS = 70.0
"""Longer than the apiserver's own request timeout of one minute."""


class StoreAccess(NamedTuple):
    """Holds what a client needs to reach the members with mutual TLS."""

    urls: Sequence[str]
    ca_file: str
    cert_file: str
    key_file: str


class ApiServer(Process):
    """An ApiServer is kube-apiserver with one administrator, as whom it sends requests."""

    def __init__(
        self, program: str, store: StoreAccess, directory: Path, compaction_interval: str = "30s"
    ) -> None:
        self._directory = directory
        self._lease = lease_port()
        self._url = f"https://{HOST}:{self._lease.port}"
        self.closed = False

        authority = Authority(directory, "kubernetes-ca")
        self.ca_file = authority.ca_file
        self._tls = authority.client()
        pair = authority.issue("apiserver")
        self._token = secrets.token_hex(16)
        tokens = directory / "tokens.csv"
        tokens.write_text(f"{self._token},admin,1,system:masters\n")

        flags = {
            "etcd-servers": ",".join(store.urls),
            "etcd-cafile": store.ca_file,
            "etcd-certfile": store.cert_file,
            "etcd-keyfile": store.key_file,
            "etcd-compaction-interval": compaction_interval,
            "bind-address": HOST,
            "advertise-address": HOST,
            "endpoint-reconciler-type": "none",  # The other types reject a loopback address.
            "secure-port": self._lease.port,
            "tls-cert-file": pair.cert_file,
            "tls-private-key-file": pair.key_file,
            "token-auth-file": tokens,
            "authorization-mode": "RBAC",
            "service-account-issuer": self._url,
            "service-account-key-file": pair.key_file,
            "service-account-signing-key-file": pair.key_file,
            "service-cluster-ip-range": "10.96.0.0/24",
        }
        super().__init__("kube-apiserver", [program, *to_flags(flags)], directory)

    def close(self) -> None:
        self.closed = True
        self.kill()
        self._lease.release()

    def write_kubeconfig(self) -> Path:
        """Writes the administrator's kubeconfig, and returns its path."""
        path = self._directory / "kubeconfig"
        cluster = {"server": self._url, "certificate-authority": self.ca_file}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        path.write_text(json.dumps(kubeconfig))
        return path

    def is_ready(self) -> bool:
        return self.request("GET", "/readyz")[0] == 200

    def watch(self, path: str, on_event: Callable[[Any], None]) -> None:
        """Returns when the apiserver ends the watch."""
        connection = http.client.HTTPSConnection(HOST, self._lease.port, context=self._tls)
        with contextlib.closing(connection):
            connection.request("GET", path, headers={"Authorization": f"Bearer {self._token}"})
            for line in connection.getresponse():
                on_event(json.loads(line))

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """Sends a request to the apiserver. The returned status is 0 if there is no response."""
        connection = http.client.HTTPSConnection(
            HOST, self._lease.port, timeout=REQUEST_TIMEOUT_SECONDS, context=self._tls
        )
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with contextlib.closing(connection):
            try:
                connection.request(method, path, body and json.dumps(body), headers)
                response = connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException) as error:
                return 0, repr(error).encode()
