"""Runs a Kubernetes control plane: three members, apiserver and controller manager."""

import contextlib
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.e2e.kubernetes.apiserver import ApiServer, StoreAccess
from tests.e2e.kubernetes.process import (
    HOST,
    WAIT_TIMEOUT_SECONDS,
    Failure,
    Process,
    to_flags,
    wait,
)
from tests.e2e.kubernetes.programs import Programs
from tests.harness.servers.cluster import leader_name
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Kind, Server
from tests.harness.servers.secure import Authority

PATIENT_MANAGER = ("--leader-elect-lease-duration=45s", "--leader-elect-renew-deadline=40s")
"""The manager exits if it cannot renew its lease, which a paused member can delay."""


class ControlPlane:
    """Starts, checks and kills all processes of the control plane.

    Kubernetes and the peers use mutual TLS. Each member also has a plain port for the harness.
    """

    def __init__(
        self,
        kind: Kind,
        programs: Programs,
        directory: Path,
        compaction_interval: str = "30s",
        member_flags: Sequence[str] = (),
        *,
        manager_flags: Sequence[str] = PATIENT_MANAGER,
        member_class: type[Server] = Server,
    ) -> None:
        self._directory = directory
        self._authority = Authority(directory)
        self._ports = [lease_port() for _ in range(3)]
        self._member_urls = [f"https://{HOST}:{lease.port}" for lease in self._ports]
        self.members = self._members(kind, self._member_urls, member_flags, member_class)
        self.stopped: set[Server] = set(self.members)
        """These members are down on purpose."""
        store = self.store_access("apiserver")
        self.apiserver = ApiServer(programs.apiserver, store, directory, compaction_interval)
        manager = [programs.manager, *to_flags(self._manager_flags()), *manager_flags]
        self._manager = Process("kube-controller-manager", manager, directory)

    def store_access(self, name: str) -> StoreAccess:
        """Issues a client certificate for the members with the common name `name`."""
        pair = self._authority.issue(name)
        ca_file = self._authority.ca_file
        return StoreAccess(self._member_urls, ca_file, pair.cert_file, pair.key_file)

    def _members(
        self,
        kind: Kind,
        client_urls: Sequence[str],
        more_flags: Sequence[str],
        member_class: type[Server],
    ) -> list[Server]:
        authority = self._authority
        endpoints = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        peer_urls = {
            endpoint.name: endpoint.peer_url.replace("http:", "https:") for endpoint in endpoints
        }
        self.initial_cluster = cluster = ",".join(
            f"{name}={url}" for name, url in peer_urls.items()
        )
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
                *more_flags,
            ]
            members.append(
                member_class(kind, endpoint, initial_cluster=cluster, members=3, extra_flags=flags)
            )
        return members

    def _manager_flags(self) -> dict[str, object]:
        return {
            "kubeconfig": self.apiserver.write_kubeconfig(),
            "secure-port": 0,
            "enable-hostpath-provisioner": "true",
            "root-ca-file": self.apiserver.ca_file,
            "flex-volume-plugin-dir": self._directory / "plugins",
        }

    def start(self) -> None:
        """Starts all processes, and waits until the apiserver is ready."""
        self.start_members(*self.members)
        self.apiserver.start()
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
        self.apiserver.kill()
        for member in self.members:
            if member.alive:
                self.kill_member(member)

    def close(self) -> None:
        """Kills all processes, and copies the members' logs next to Kubernetes' logs."""
        self.kill()
        self.apiserver.close()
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
        self.apiserver.check()
        self._manager.check()

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Waits until `condition` holds. Raises Failure."""
        wait(condition, what, self.check)

    def wait_ready(self) -> None:
        self.wait(self.apiserver.is_ready, "the apiserver's /readyz")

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
