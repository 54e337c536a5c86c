"""This module runs a Kubernetes control plane: three members, apiserver and controller manager."""

from __future__ import annotations

import contextlib
import functools
import http.client
import json
import os
import secrets
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from tests.cluster.secure import Authority
from tests.harness.children import die_with_parent
from tests.harness.cluster import leader_name
from tests.harness.ports import lease_port
from tests.harness.processes import Endpoint, Kind, Server
from tests.kubernetes.loopback import non_loopback_addresses

HOST = "127.0.0.1"

WAIT_TIMEOUT_SECONDS = 300.0
"""This limits every wait, including the wait for the apiserver to fill its caches."""

REQUEST_TIMEOUT_SECONDS = 70.0
"""This is longer than the apiserver's own request timeout of one minute."""

POLL_INTERVAL_SECONDS = 0.2


class Failure(Exception):
    """A check failed or a wait timed out."""


class Program:
    """A Program is one Kubernetes process, which logs to a file."""

    def __init__(self, path: str, flags: dict[str, object], directory: Path) -> None:
        self.name = Path(path).name
        self._command = [path, *(f"--{name}={value}" for name, value in flags.items())]
        self._log = directory / f"{self.name}.log"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the process with an empty environment, so it finds no proxy or other cluster."""
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command,
                env={},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=functools.partial(die_with_parent, os.getpid(), {}),
            )

    def check(self) -> None:
        """Raises Failure if the process has exited or uses an address other than loopback."""
        if self._process is None:
            return
        if self._process.poll() is not None:
            last_line = self._log.read_text(errors="replace").splitlines()[-1:]
            raise Failure(f"{self.name} exited with status {self._process.returncode}: {last_line}")
        if addresses := non_loopback_addresses(self._process.pid):
            raise Failure(f"{self.name} uses {', '.join(sorted(addresses))}")

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


class ControlPlane:
    """Starts, checks and kills all processes of the control plane.

    Kubernetes and the peers use mutual TLS. Each member also has a plain port for the harness.
    """

    def __init__(self, kind: Kind, programs: Sequence[str], directory: Path) -> None:
        self._directory = directory
        self._authority = Authority(directory)
        self._tls = self._authority.client()
        self._ports = [lease_port() for _ in range(4)]
        self._port, *member_ports = (lease.port for lease in self._ports)
        self.closed = False
        self._token = secrets.token_hex(16)
        member_urls = [f"https://{HOST}:{port}" for port in member_ports]
        self.members = self._members(kind, member_urls)
        self.stopped: set[Server] = set(self.members)
        """These members are down on purpose."""
        apiserver, manager = programs
        self._apiserver = Program(apiserver, self._apiserver_flags(member_urls), directory)
        self._manager = Program(manager, self._manager_flags(), directory)

    def _members(self, kind: Kind, client_urls: Sequence[str]) -> list[Server]:
        authority = self._authority
        endpoints = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        peer_urls = {
            endpoint.name: endpoint.peer_url.replace("http:", "https:") for endpoint in endpoints
        }
        cluster = ",".join(f"{name}={url}" for name, url in peer_urls.items())
        members = []
        for endpoint, client_url in zip(endpoints, client_urls, strict=True):
            pair = authority.issue(endpoint.name)
            peer_url = peer_urls[endpoint.name]
            flags = [
                f"--listen-client-urls={client_url},{endpoint.client_url}",
                f"--advertise-client-urls={client_url}",
                f"--listen-peer-urls={peer_url}",
                f"--initial-advertise-peer-urls={peer_url}",
                f"--trusted-ca-file={authority.ca_file}",
                "--client-cert-auth",
                *authority.client_flags(pair),
                *authority.peer_flags(pair),
                "--experimental-watch-progress-notify-interval=5s",
                *(["--claim-version=3.5.24"] if kind == "vard" else []),
            ]
            members.append(
                Server(kind, endpoint, initial_cluster=cluster, members=3, extra_flags=flags)
            )
        return members

    def _apiserver_flags(self, member_urls: Sequence[str]) -> dict[str, object]:
        pair = self._authority.issue("apiserver")
        tokens = self._directory / "tokens.csv"
        tokens.write_text(f"{self._token},admin,1,system:masters\n")
        return {
            "etcd-servers": ",".join(member_urls),
            "etcd-cafile": self._authority.ca_file,
            "etcd-certfile": pair.cert_file,
            "etcd-keyfile": pair.key_file,
            "etcd-compaction-interval": "30s",
            "bind-address": HOST,
            "advertise-address": HOST,
            "endpoint-reconciler-type": "none",  # The other types reject a loopback address.
            "secure-port": self._port,
            "tls-cert-file": pair.cert_file,
            "tls-private-key-file": pair.key_file,
            "token-auth-file": tokens,
            "authorization-mode": "RBAC",
            "service-account-issuer": f"https://{HOST}:{self._port}",
            "service-account-key-file": pair.key_file,
            "service-account-signing-key-file": pair.key_file,
            "service-cluster-ip-range": "10.96.0.0/24",  # It is never contacted.
        }

    def _manager_flags(self) -> dict[str, object]:
        ca_file = self._authority.ca_file
        path = self._directory / "kubeconfig"
        cluster = {"server": f"https://{HOST}:{self._port}", "certificate-authority": ca_file}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        path.write_text(json.dumps(kubeconfig))
        return {
            "kubeconfig": path,
            "secure-port": 0,
            "root-ca-file": ca_file,
            "flex-volume-plugin-dir": self._directory / "plugins",
            # The manager exits if it cannot renew its lease, which a paused member can delay.
            "leader-elect-lease-duration": "45s",
            "leader-elect-renew-deadline": "40s",
        }

    def start(self) -> None:
        """Starts all processes, and waits until the apiserver is ready."""
        self.start_members(*self.members)
        self._apiserver.start()
        self.wait_ready()
        self._manager.start()

    def start_members(self, *members: Server) -> None:
        for member in members:
            member.spawn()
        for member in members:
            member.wait_ready(WAIT_TIMEOUT_SECONDS)
        self.stopped -= set(members)

    def kill_member(self, member: Server) -> None:
        self.stopped.add(member)
        member.kill()

    def kill(self) -> None:
        """Kills all processes with SIGKILL."""
        self._manager.kill()
        self._apiserver.kill()
        for member in self.members:
            if member.alive:
                self.kill_member(member)

    def close(self) -> None:
        """Kills all processes, and copies the members' logs next to Kubernetes' logs."""
        self.closed = True
        self.kill()
        for member in self.members:
            with contextlib.suppress(FileNotFoundError):
                log = self._directory / f"{member.endpoint.name}.log"
                shutil.copy(member.directory / "log", log)
            member.close()
        for lease in self._ports:
            lease.release()

    def check(self) -> None:
        """Raises Failure if a process has exited unexpectedly or uses a non-loopback address."""
        for member in self.members:
            if member not in self.stopped and not member.alive:
                last_line = member.log().splitlines()[-1:]
                raise Failure(f"{member.endpoint.name} has exited: {last_line}")
        self._apiserver.check()
        self._manager.check()

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Waits until `condition` holds. Raises Failure."""
        deadline = time.monotonic() + WAIT_TIMEOUT_SECONDS
        while True:
            self.check()
            if condition():
                return
            if time.monotonic() > deadline:
                raise Failure(f"timed out after {WAIT_TIMEOUT_SECONDS:g} s waiting for {what}")
            time.sleep(POLL_INTERVAL_SECONDS)

    def wait_ready(self) -> None:
        self.wait(lambda: self.request("GET", "/readyz")[0] == 200, "the apiserver's /readyz")

    def leader(self) -> Server:
        """Returns the member that reports itself as the leader."""
        leaders: list[Server] = []

        def has_leader() -> bool:
            running = [member for member in self.members if member not in self.stopped]
            leaders.extend(
                member for member in running if leader_name(member) == member.endpoint.name
            )
            return bool(leaders)

        self.wait(has_leader, "a leader")
        return leaders[0]

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """Sends a request to the apiserver. The returned status is 0 if there is no response."""
        connection = http.client.HTTPSConnection(
            HOST, self._port, timeout=REQUEST_TIMEOUT_SECONDS, context=self._tls
        )
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with contextlib.closing(connection):
            try:
                connection.request(method, path, body and json.dumps(body), headers)
                response = connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException) as error:
                return 0, repr(error).encode()
