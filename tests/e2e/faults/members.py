"""Starts a campaign's members behind the link proxy and with the LD_PRELOAD shim."""

import shutil
from collections.abc import Sequence
from pathlib import Path

from tests.e2e.faults.shim import Shim
from tests.harness.servers.ports import PortLease, lease_port
from tests.harness.servers.processes import Endpoint, Kind, Server

FLAGS = (
    "--election-timeout=500",
    "--heartbeat-interval=50",
    "--snapshot-count=500",
    "--history-bytes=200000",
)


class ProxiedEndpoint(Endpoint):
    """Advertises the proxy's port as the peer URL. The member listens on a private port."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._private: PortLease = lease_port()

    @property
    def public_port(self) -> int:
        return int(self.peer_url.rpartition(":")[2])

    @property
    def private_port(self) -> int:
        return self._private.port

    def release(self) -> None:
        super().release()
        self._private.release()


class Member(Server):
    """Controls one member of the cluster under test. `shim` is None without a C compiler."""

    endpoint: ProxiedEndpoint

    def __init__(
        self,
        endpoint: ProxiedEndpoint,
        *,
        initial_cluster: str,
        members: int,
        library: Path | None,
        flags: Sequence[str] = FLAGS,
        kind: Kind = "vard",
    ) -> None:
        listen = f"--listen-peer-urls=http://127.0.0.1:{endpoint.private_port}"
        super().__init__(
            kind,
            endpoint,
            initial_cluster=initial_cluster,
            members=members,
            extra_flags=(*flags, listen),
        )
        self.mutant = ""
        """Names a deliberate bug to run with; see `Plan.mutant`."""
        self.shim: Shim | None = None
        if library is not None:
            self.shim = Shim(library, self.directory / "data", self.directory / "control")

    @property
    def name(self) -> str:
        return self.endpoint.name

    @property
    def database(self) -> Path:
        return self.directory / "data" / "vard.db"

    def command(self) -> list[str]:
        program = super().command()
        if self.mutant:
            program[program.index(self.module)] = (
                "tests.simulated.verification.mutation.mutated_member"
            )
            program.append(self.mutant)
        return program if self.shim is None else ["env", *self.shim.environment(), *program]

    def close(self) -> None:
        super().close()
        if self.shim is not None:
            self.shim.close()
            self.shim = None

    def reset_as_new_member(self, initial_cluster: str) -> None:
        """Deletes all data, so that the next start joins as a new member on the same ports."""
        if self.alive:
            self.kill()
        shutil.rmtree(self.directory / "data")
        self._initial_cluster = initial_cluster
        self._initial_cluster_state = "existing"

    def last_log_line(self) -> str:
        """Returns the last line of the member's log."""
        lines = self.log().splitlines()
        return lines[-1] if lines else ""


def create_members(
    size: int, library: Path | None, flags: Sequence[str] = FLAGS, kind: Kind = "vard"
) -> list[Member]:
    """Returns the members n1, n2, ... of a new cluster, without starting them."""
    endpoints = [ProxiedEndpoint(f"n{number}") for number in range(1, size + 1)]
    initial = ",".join(f"{endpoint.name}={endpoint.peer_url}" for endpoint in endpoints)
    return [
        Member(
            endpoint, initial_cluster=initial, members=size, library=library, flags=flags, kind=kind
        )
        for endpoint in endpoints
    ]
