"""Assigns names, ports and command lines to the nodes of a local cluster.

Members store each other's peer URLs in their data directories, so a cluster that is restarted on
the same data needs the same ports. They are saved next to the data, in dev.json.
"""

import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from vard_http._config.identity import format_id, member_id

MAX_NODES: Final = 9
"""Commands select a node by a single digit."""

PORTS_PER_NODE: Final = 4
_LAST_PORT: Final = 65535
_MIN_PORTS_BETWEEN_CLUSTERS: Final = 100


class PlanError(Exception):
    """The requested cluster cannot be set up. The message gives the reason."""


class Endpoint(msgspec.Struct, frozen=True):
    """Holds the number and the ports of one node.

    Peers connect to `peer_port`, where the link proxy listens. The node itself listens on
    `private_port`.
    """

    number: int
    client_port: int
    peer_port: int
    private_port: int
    vard_port: int

    @property
    def name(self) -> str:
        """Returns the node's member name."""
        return f"node{self.number}"

    @property
    def member_id(self) -> str:
        """Returns the node's member ID in hexadecimal, assuming the default cluster token."""
        return format_id(member_id([self.peer_url], "etcd-cluster"))

    @property
    def client_url(self) -> str:
        """Returns the URL at which the node serves clients."""
        return f"http://127.0.0.1:{self.client_port}"

    @property
    def peer_url(self) -> str:
        """Returns the peer URL that the node advertises."""
        return f"http://127.0.0.1:{self.peer_port}"


class Plan(msgspec.Struct, frozen=True):
    """Describes a cluster. Ports start at `base_port`, and advance by `step` for each node."""

    nodes: int = 3
    base_port: int = 12379
    step: int = 10

    def __post_init__(self) -> None:
        """Raises PlanError if the last port is out of range."""
        last = self.base_port + (self.nodes - 1) * self.step + PORTS_PER_NODE - 1
        if last > _LAST_PORT:
            raise PlanError(f"ports {self.base_port} to {last}: 1 to {_LAST_PORT} are possible")

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """Returns the endpoints of all nodes, in order."""
        first_ports = (self.base_port + n * self.step for n in range(self.nodes))
        return tuple(
            Endpoint(number, *range(first, first + PORTS_PER_NODE))
            for number, first in enumerate(first_ports, 1)
        )

    def command(self, endpoint: Endpoint, data_dir: Path, flags: Sequence[str]) -> list[str]:
        """Returns the command line that starts a node.

        `flags` are extra `vard-http` flags. They come first, so that the plan's own flags override
        them.
        """
        own_flags = {
            "name": endpoint.name,
            "data-dir": str(data_dir / endpoint.name),
            "listen-client-urls": endpoint.client_url,
            "advertise-client-urls": endpoint.client_url,
            "listen-peer-urls": f"http://127.0.0.1:{endpoint.private_port}",
            "initial-advertise-peer-urls": endpoint.peer_url,
            "listen-vard-urls": f"tcp://127.0.0.1:{endpoint.vard_port}",
            "initial-cluster": ",".join(f"{peer.name}={peer.peer_url}" for peer in self.endpoints),
        }
        options = [part for flag, value in own_flags.items() for part in (f"--{flag}", value)]
        return [sys.executable, "-m", "vard_http", *flags, *options]

    def standby(self, data_dir: Path, flags: Sequence[str]) -> tuple[Endpoint, list[str]]:
        """Returns the ports and the command line of a standby, which follow the last node's."""
        plan = Plan(1, self.base_port + self.nodes * self.step)
        (endpoint,) = plan.endpoints
        source = ",".join(each.client_url for each in self.endpoints)
        own_flags = [*flags, "--standby-of", source]
        return endpoint, plan.command(endpoint, data_dir / "standby", own_flags)


def environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns `environ` without the variables that would configure a node."""
    return {
        name: value
        for name, value in environ.items()
        if not name.startswith(("ETCD_", "VARD_")) and name != "NOTIFY_SOCKET"
    }


def reserve(requested: Mapping[str, int], data_dir: Path) -> tuple[Plan, list[socket.socket]]:
    """Returns the plan and a listening socket for each node's peer port, in node order.

    `requested` maps fields of Plan to values. The other fields come from the plan saved in
    `data_dir`; a new cluster gets the first free ports. Raises PlanError if ports are in use, or if
    `requested` conflicts with the saved plan.
    """
    plan_file = data_dir / "dev.json"
    if plan_file.exists():
        plan = msgspec.json.decode(plan_file.read_bytes(), type=Plan)
        if any(getattr(plan, field) != value for field, value in requested.items()):
            raise PlanError(
                f"the cluster in {data_dir} was made with --nodes {plan.nodes} --base-port"
                f" {plan.base_port} --port-step {plan.step}: leave these out, or give another"
                " directory"
            )
        return plan, _bind_peer_ports(plan)
    plan = Plan(**requested)
    while True:
        try:
            sockets = _bind_peer_ports(plan)
            break
        except PlanError:
            if "base_port" in requested:
                raise
            next_base_port = plan.base_port + max(
                _MIN_PORTS_BETWEEN_CLUSTERS, plan.nodes * plan.step
            )
            plan = Plan(plan.nodes, next_base_port, plan.step)
    plan_file.write_bytes(msgspec.json.encode(plan))
    return plan, sockets


def _bind_peer_ports(plan: Plan) -> list[socket.socket]:
    """Checks that all ports are free and returns sockets that listen on the peer ports.

    The nodes bind the other ports themselves. Two commands that search concurrently cannot both get
    the peer ports, so they cannot pick the same neighbouring ports either. Raises PlanError if a
    port is in use.
    """
    listening: list[socket.socket] = []
    for endpoint in plan.endpoints:
        for port in range(endpoint.client_port, endpoint.client_port + PORTS_PER_NODE):
            try:
                bound = socket.create_server(("127.0.0.1", port))
            except OSError as error:
                for listener in listening:
                    listener.close()
                raise PlanError(f"port {port} on 127.0.0.1: {error.strerror}") from error
            if port == endpoint.peer_port:
                listening.append(bound)
            else:
                bound.close()
    return listening
