"""Three members with mutual TLS, an apiserver on them, and a controller manager."""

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
from tests.kubernetes.loopback import foreign_addresses

HOST = "127.0.0.1"

WAIT_SECONDS = 300.0
"""For anything to come about, such as an apiserver that fills its caches."""

REQUEST_SECONDS = 70.0
"""More than the apiserver's own limit of a minute."""


class Failure(Exception):
    """The run has failed; the text says how."""


class Program:
    """One of Kubernetes' programs, with its log in a file."""

    def __init__(self, path: str, flags: dict[str, object], directory: Path) -> None:
        self.name = Path(path).name
        self._command = [path, *(f"--{name}={value}" for name, value in flags.items())]
        self._log = directory / f"{self.name}.log"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start it with an empty environment, so that it knows of no proxy and no cluster."""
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
        """Raise Failure if it has ended by itself, or uses an address other than loopback."""
        if self._process is None:
            return
        if self._process.poll() is not None:
            last = self._log.read_text(errors="replace").splitlines()[-1:]
            raise Failure(f"{self.name} ended with status {self._process.returncode}: {last}")
        if foreign := foreign_addresses(self._process.pid):
            raise Failure(f"{self.name} uses {', '.join(sorted(foreign))}")

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


class ControlPlane:
    """The processes. Kubernetes and the peers use mutual TLS; the harness has a plain port."""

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
        """The members that are meant to be down."""
        apiserver, manager = programs
        self._apiserver = Program(apiserver, self._apiserver_flags(member_urls), directory)
        self._manager = Program(manager, self._manager_flags(), directory)

    def _members(self, kind: Kind, client_urls: Sequence[str]) -> list[Server]:
        authority = self._authority
        endpoints = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        peer_urls = {one.name: one.peer_url.replace("http:", "https:") for one in endpoints}
        cluster = ",".join(f"{name}={url}" for name, url in peer_urls.items())
        members = []
        for endpoint, client_url in zip(endpoints, client_urls, strict=True):
            pair, peer_url = authority.issue(endpoint.name), peer_urls[endpoint.name]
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
                *(["--claim-version=3.5.13"] if kind == "vard" else []),
            ]
            members.append(
                Server(kind, endpoint, initial_cluster=cluster, members=3, extra_flags=flags)
            )
        return members

    def _apiserver_flags(self, member_urls: Sequence[str]) -> dict[str, object]:
        pair, tokens = self._authority.issue("apiserver"), self._directory / "tokens.csv"
        tokens.write_text(f"{self._token},admin,1,system:masters\n")
        return {
            "etcd-servers": ",".join(member_urls),
            "etcd-cafile": self._authority.ca_file,
            "etcd-certfile": pair.cert_file,
            "etcd-keyfile": pair.key_file,
            "etcd-compaction-interval": "30s",
            "bind-address": HOST,
            "advertise-address": HOST,
            "endpoint-reconciler-type": "none",  # any other refuses to advertise loopback
            "secure-port": self._port,
            "tls-cert-file": pair.cert_file,
            "tls-private-key-file": pair.key_file,
            "token-auth-file": tokens,
            "authorization-mode": "RBAC",
            "service-account-issuer": f"https://{HOST}:{self._port}",
            "service-account-key-file": pair.key_file,
            "service-account-signing-key-file": pair.key_file,
            "service-cluster-ip-range": "10.96.0.0/24",  # only allocated from, never contacted
        }

    def _manager_flags(self) -> dict[str, object]:
        ca_file, path = self._authority.ca_file, self._directory / "kubeconfig"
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
            # It exits when it cannot renew its lease, as it may while a member is paused.
            "leader-elect-lease-duration": "45s",
            "leader-elect-renew-deadline": "40s",
        }

    def start(self) -> None:
        """Start everything, and wait until the apiserver is ready."""
        self.start_members(*self.members)
        self._apiserver.start()
        self.wait_ready()
        self._manager.start()

    def start_members(self, *members: Server) -> None:
        for member in members:
            member.spawn()
        for member in members:
            member.wait_ready(WAIT_SECONDS)
        self.stopped -= set(members)

    def kill_member(self, member: Server) -> None:
        self.stopped.add(member)
        member.kill()

    def kill(self) -> None:
        """End all processes with SIGKILL."""
        self._manager.kill()
        self._apiserver.kill()
        for member in self.members:
            if member.alive:
                self.kill_member(member)

    def close(self) -> None:
        """End everything; the members' logs are copied beside those of Kubernetes."""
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
        """Raise Failure if a process has ended by itself, or has left loopback."""
        for member in self.members:
            if member not in self.stopped and not member.alive:
                last = member.log().splitlines()[-1:]
                raise Failure(f"{member.endpoint.name} has ended: {last}")
        self._apiserver.check()
        self._manager.check()

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Wait until `condition` holds. Raises Failure."""
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            self.check()
            if condition():
                return
            if time.monotonic() > deadline:
                raise Failure(f"waited {WAIT_SECONDS:g} s in vain for {what}")
            time.sleep(0.2)

    def wait_ready(self) -> None:
        self.wait(lambda: self.request("GET", "/readyz")[0] == 200, "the apiserver's /readyz")

    def leader(self) -> Server:
        """Return the member that calls itself the leader."""
        found: list[Server] = []

        def look() -> bool:
            running = (one for one in self.members if one not in self.stopped)
            found.extend(one for one in running if leader_name(one) == one.endpoint.name)
            return bool(found)

        self.wait(look, "a leader")
        return found[0]

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """Ask the apiserver; the status is 0 if no response came."""
        connection = http.client.HTTPSConnection(
            HOST, self._port, timeout=REQUEST_SECONDS, context=self._tls
        )
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        with contextlib.closing(connection):
            try:
                connection.request(method, path, body and json.dumps(body), headers)
                response = connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException) as error:
                return 0, repr(error).encode()
