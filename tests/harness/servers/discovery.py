"""Starts members that bootstrap through etcd's v2 discovery protocol."""

from collections.abc import Sequence
from contextlib import ExitStack
from uuid import uuid4

from tests.harness.clients.v2 import put
from tests.harness.servers.processes import Endpoint, Kind, Server


class DiscoveringServer(Server):
    """A DiscoveringServer is started with --discovery instead of --initial-cluster."""

    def __init__(self, kind: Kind, name: str, url: str, flags: Sequence[str], size: int) -> None:
        super().__init__(kind, Endpoint(name), members=size, extra_flags=flags)
        self._url = url

    def command(self) -> list[str]:
        command = super().command()
        at = command.index("--initial-cluster")
        return [*command[:at], f"--discovery={self._url}", *command[at + 2 :]]


def new_discovery_url(service: Server, size: object) -> str:
    """Registers a cluster of `size` members with the service, and returns its discovery URL."""
    name = f"discovery/{uuid4().hex}"
    with service.connect() as connection:
        assert put(connection, f"{name}/_config/size", str(size)).status == 201
    return f"{service.endpoint.client_url}/v2/keys/{name}"


def spawn_discovering(
    stack: ExitStack, kind: Kind, url: str, size: int, names: Sequence[str], *flags: str
) -> list[Server]:
    """Starts one member per name, and does not wait for them."""
    started: list[Server] = []
    for name in names:
        server = stack.enter_context(DiscoveringServer(kind, name, url, flags, size))
        server.spawn()
        started.append(server)
    return started
