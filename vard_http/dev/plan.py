"""Names, ports and command lines of the nodes.

The members of a cluster know each other by their peer URLs, which are in their data: a cluster
whose data is kept has to have the same ports the next time. They are noted beside it.
"""

import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from vard_http.config.identity import format_id, member_id

MAX_NODES: Final = 9
"""One digit chooses a node."""

PORTS_PER_NODE: Final = 4
_LAST_PORT: Final = 65535
_MIN_PORTS_BETWEEN_CLUSTERS: Final = 100


class PlanError(Exception):
    """What was asked for makes no cluster; the message says why."""


class Endpoint(msgspec.Struct, frozen=True):
    """One node and its ports.

    Its peers know the peer port, where the proxy of links listens; itself it has the private one.
    """

    number: int
    client_port: int
    peer_port: int
    private_port: int
    vard_port: int

    @property
    def name(self) -> str:
        return f"node{self.number}"

    @property
    def member_id(self) -> str:
        """As it is printed, in a cluster whose token is the default one."""
        return format_id(member_id([self.peer_url], "etcd-cluster"))

    @property
    def client_url(self) -> str:
        return f"http://127.0.0.1:{self.client_port}"

    @property
    def peer_url(self) -> str:
        return f"http://127.0.0.1:{self.peer_port}"


class Plan(msgspec.Struct, frozen=True):
    """A cluster: the first node has its ports from `base_port` on, and each next `step` later."""

    nodes: int = 3
    base_port: int = 12379
    step: int = 10

    def __post_init__(self) -> None:
        """Raises PlanError."""
        last = self.base_port + (self.nodes - 1) * self.step + PORTS_PER_NODE - 1
        if last > _LAST_PORT:
            raise PlanError(f"ports {self.base_port} to {last}: 1 to {_LAST_PORT} are possible")

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        firsts = (self.base_port + n * self.step for n in range(self.nodes))
        return tuple(
            Endpoint(number, *range(first, first + PORTS_PER_NODE))
            for number, first in enumerate(firsts, 1)
        )

    def command(self, endpoint: Endpoint, data_dir: Path, flags: Sequence[str]) -> list[str]:
        """What starts this node; `flags` are further ones of `vard-http`, ours count after them."""
        own = {
            "name": endpoint.name,
            "data-dir": str(data_dir / endpoint.name),
            "listen-client-urls": endpoint.client_url,
            "advertise-client-urls": endpoint.client_url,
            "listen-peer-urls": f"http://127.0.0.1:{endpoint.private_port}",
            "initial-advertise-peer-urls": endpoint.peer_url,
            "listen-vard-urls": f"tcp://127.0.0.1:{endpoint.vard_port}",
            "initial-cluster": ",".join(f"{each.name}={each.peer_url}" for each in self.endpoints),
        }
        options = [part for flag, value in own.items() for part in (f"--{flag}", value)]
        return [sys.executable, "-m", "vard_http", *flags, *options]


def environment(environ: Mapping[str, str]) -> dict[str, str]:
    """`environ` for a node, without what would set it up in another way than its flags say."""
    return {
        name: value
        for name, value in environ.items()
        if not name.startswith(("ETCD_", "VARD_")) and name != "NOTIFY_SOCKET"
    }


def reserve(requested: Mapping[str, int], data_dir: Path) -> tuple[Plan, list[socket.socket]]:
    """The plan, and a listening socket for each node's peer port, in the order of the nodes.

    `requested` are fields of Plan. What they leave open is as it was the last time in
    `data_dir`; in a
    new one the ports are the first that are free. Raises PlanError if ports are taken, or if the
    cluster in `data_dir` is another one.
    """
    noted = data_dir / "dev.json"
    if noted.exists():
        plan = msgspec.json.decode(noted.read_bytes(), type=Plan)
        if any(getattr(plan, field) != wish for field, wish in requested.items()):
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
            following = plan.base_port + max(_MIN_PORTS_BETWEEN_CLUSTERS, plan.nodes * plan.step)
            plan = Plan(plan.nodes, following, plan.step)
    noted.write_bytes(msgspec.json.encode(plan))
    return plan, sockets


def _bind_peer_ports(plan: Plan) -> list[socket.socket]:
    """Sockets that listen on the peer ports. The nodes themselves take the other ports.

    Two commands that look for ports at the same time cannot both get these, and so neither the
    other ports beside them. Raises PlanError if a port is taken.
    """
    listening: list[socket.socket] = []
    for endpoint in plan.endpoints:
        for port in range(endpoint.client_port, endpoint.client_port + PORTS_PER_NODE):
            try:
                bound = socket.create_server(("127.0.0.1", port))
            except OSError as error:
                for each in listening:
                    each.close()
                raise PlanError(f"port {port} on 127.0.0.1: {error.strerror}") from error
            if port == endpoint.peer_port:
                listening.append(bound)
            else:
                bound.close()
    return listening
