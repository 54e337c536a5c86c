"""`Cluster`, which runs several members in this process and injects faults."""

import asyncio
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from os import PathLike
from pathlib import Path
from typing import Any, Final, Self, Unpack

import msgspec

from vard_http._config.urls import address_of
from vard_http._gocompat.host_port import split_host_port
from vard_http._replica import ServerReplica
from vard_http._server.member import Member
from vard_http._util import clocks
from vard_http._util.at_exit import release_at_exit
from vard_http._util.files import atomic_write, create_directory
from vard_http.embed._forks import closed_in_children
from vard_http.embed.addresses import DISCOVERY_SETTINGS, LOOPBACK
from vard_http.embed.keywords import format_settings
from vard_http.embed.link_matrix import LinkMatrix
from vard_http.embed.links import LinkProxy
from vard_http.embed.resources import temporary_directory
from vard_http.embed.run import Run
from vard_http.embed.server import Server
from vard_http.embed.settings import Settings
from vard_http.embed.threads import LoopThread, call_in_thread

ELECTION_WAIT_SECONDS: Final = 60.0
"""Waiting for a leader fails after this long."""

_POLL_INTERVAL_SECONDS: Final = 0.005

_PEER_PORTS_FILE: Final = "peer-ports.json"
"""Members store each other's peer URLs, so a cluster needs the same ports on the same data."""

_MANAGED_SETTINGS: Final = (
    "name",
    "advertise_client_urls",
    "listen_peer_urls",
    "initial_advertise_peer_urls",
    "initial_cluster",
    *DISCOVERY_SETTINGS,
    # The link proxy has to read the handshakes, so the members cannot use TLS among themselves.
    "peer_cert_file",
    "peer_auto_tls",
)


class NoLeader(RuntimeError):
    """The members that are running have no leader."""


class ClusterMember(Server):
    """A `Server` in a `Cluster`, which can also be cut off from the others.

    `start` and `restart` wait until the member serves clients only if it can reach a majority. So
    the members of a cluster that is down can be started one after another.
    """

    def __init__(self, cluster: Cluster, number: int, settings: Mapping[str, Any]) -> None:
        super().__init__(**settings)
        self._cluster = cluster
        self.number = number
        """The member's position in the cluster, counted from 1."""

    def partition(self) -> None:
        """Cuts this member off from all others. Clients can still reach it."""
        self._cluster.partition(self)

    def heal(self) -> None:
        """Restores the links between this member and all others."""
        self._cluster.heal(self)

    @property
    def _replica(self) -> ServerReplica | None:
        """Returns the replica if the member is running. Another thread changes it meanwhile."""
        if self._in_thread is None or not self.is_running:
            return None
        member = self._in_thread.run.member
        return member.replica if member.is_loaded else None

    @property
    def _is_serving(self) -> bool:
        return self._in_thread is not None and self._in_thread.run.serving.done()

    def _others_have_majority(self) -> bool:
        return any(map(self._cluster._has_majority, self._cluster.members))

    def _make_member(self) -> Member:
        # The cluster has chosen the peer ports, so no member outside of it knows them.
        return Member(self._open(), configure_app=self._configure_app, may_be_called=False)

    def _wait_until_started(self, run: Run) -> None:
        run.loaded.result()
        # A member that repairs itself loads only with the help of a leader.
        self._cluster._poll(
            lambda: run.member.is_loaded or run.serving.done() or not self._others_have_majority()
        )
        if self._cluster._has_majority(self):
            self._cluster._poll(run.serving.done)
            run.serving.result()


class Cluster:
    """Runs `size` members inside this process, for `with` or `async with`.

    The members are named node1, node2 and so on, and all have the given settings (see `Server`).
    Each has its own thread, and a directory under `data_dir`. They reach each other through a
    proxy, which can cut their links.

    Use the methods from one thread at a time. They block until they have taken effect.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        data_dir: str | PathLike[str] | None = None,
        **settings: Unpack[Settings],
    ) -> None:
        """Creates a cluster without starting it.

        Raises ValueError for a size below 1, and TypeError for an unsupported setting.
        """
        if not isinstance(size, int) or size < 1:
            raise ValueError(f"the size of a cluster must be a whole number from 1, not {size!r}")
        self._settings = format_settings(settings)
        for keyword in _MANAGED_SETTINGS:
            if keyword in settings:
                raise TypeError(
                    f"a Cluster connects its members itself, and takes no {keyword}:"
                    " use one Server for each member instead"
                )
        self._size = size
        self._data_dir = None if data_dir is None else Path(data_dir)
        self._resources = ExitStack()
        self._matrix = LinkMatrix(size)
        self._proxy: tuple[LinkProxy, LoopThread] | None = None
        self.members: list[ClusterMember] = []
        """Lists all members in order, including those that are paused or stopped."""

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        try:
            await call_in_thread(self.start)
        except asyncio.CancelledError:
            self.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await call_in_thread(self.close)

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[ClusterMember]:
        return iter(self.members)

    def __getitem__(self, index: int) -> ClusterMember:
        return self.members[index]

    @property
    def endpoints(self) -> list[str]:
        """Returns the client URLs of all members, whether or not they are running."""
        return [member.endpoint for member in self.members]

    @property
    def endpoint(self) -> str:
        """Returns the client URL of the first member that is running. Raises RuntimeError."""
        for member in self.members:
            if member.is_running:
                return member.endpoint
        raise RuntimeError("no member of the cluster is running")

    @property
    def leader(self) -> ClusterMember:
        """Returns the leader. During an election it waits until the members agree on one.

        A leader that is paused or cut off from the majority does not count. Raises NoLeader,
        immediately if no majority of the members can communicate.
        """
        while True:
            self._poll(self._has_leader)
            if leader := self._find_leader():
                return leader

    @property
    def followers(self) -> list[ClusterMember]:
        """Returns the running members other than `leader`. Raises NoLeader."""
        leader = self.leader
        return [member for member in self.members if member.is_running and member is not leader]

    def start(self) -> None:
        """Starts all members, and waits until they serve clients and have a leader.

        Raises the errors of `Server.start`, and ValueError if `data_dir` holds a cluster of another
        size.
        """
        if self._proxy is not None:
            raise RuntimeError("the cluster has already been started")
        try:
            self._start()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stops all members, releases their ports, and deletes their data if they are temporary."""
        self._proxy = None
        self._resources.close()

    def partition(self, *members: ClusterMember) -> None:
        """Cuts these members off from the others. They still reach each other, and have clients.

        Messages are dropped silently, as on a broken network.
        """
        if not members:
            raise TypeError("partition() needs at least one member")
        self._matrix.partition(self._numbers_of(members))
        self._update_proxy()

    def heal(self, *members: ClusterMember) -> None:
        """Restores all links of these members or, without arguments, of all members."""
        self._matrix.heal(self._numbers_of(members) or self._matrix.nodes)
        self._update_proxy()

    def _start(self) -> None:
        resources = self._resources
        release_at_exit(resources)
        directory = self._data_dir or temporary_directory(resources)
        listeners = _listen_on_peer_ports(directory, self._size, resources)
        resources.enter_context(closed_in_children(lambda: listeners))
        peer_urls = [f"http://{LOOPBACK}:{listener.getsockname()[1]}" for listener in listeners]
        names = [_name_of(number) for number in self._matrix.nodes]
        initial_cluster = ",".join(map("=".join, zip(names, peer_urls, strict=True)))

        proxy = LinkProxy()
        thread = LoopThread("vard-http links", asyncio.SelectorEventLoop)
        resources.callback(thread.close)
        resources.callback(lambda: thread.submit(proxy.close()).result())
        self._proxy = proxy, thread
        self._matrix = LinkMatrix(self._size)

        self.members = []
        for index, name in enumerate(names):
            own_settings = {
                "name": name,
                "data_dir": directory / name,
                "initial_advertise_peer_urls": peer_urls[index],
                "initial_cluster": initial_cluster,
            }
            member = ClusterMember(self, index + 1, self._settings | own_settings)
            self.members.append(member)
            resources.callback(member.close)
            resources.callback(member.kill)  # Nobody is left to take over the leadership.
            _, port = split_host_port(address_of(member._open().listen_peer_urls[0]))
            thread.submit(proxy.listen(name, listeners[index], int(port))).result()

        # A member first queries the others, which would time out if they were loading too.
        runs = []
        for member in self.members:
            runs.append(member._launch_in_thread())
            runs[-1].loaded.result()
        for run in runs:
            self._poll(run.serving.done)
            run.serving.result()
        self._poll(self._has_leader)

    def _numbers_of(self, members: tuple[ClusterMember, ...]) -> list[int]:
        for member in members:
            if member not in self.members:
                raise ValueError(f"{member!r} is not a member of this cluster")
        return [member.number for member in members]

    def _update_proxy(self) -> None:
        if self._proxy is None:
            raise RuntimeError("the cluster is not running")
        proxy, thread = self._proxy
        cut = [(_name_of(source), _name_of(target)) for source, target in self._matrix.cut_links()]

        async def update() -> None:
            proxy.drop_only(cut)

        thread.submit(update()).result()

    def _reachable_from(self, member: ClusterMember) -> list[ClusterMember]:
        """Returns the running members that can communicate with `member`, including itself."""
        cut_off = self._matrix.cut_from(member.number)
        return [other for other in self.members if other.is_running and other.number not in cut_off]

    def _has_majority(self, member: ClusterMember) -> bool:
        """Returns whether `member` is running and can communicate with a majority of the voters."""
        replica = member._replica
        if replica is None:
            return False
        return 2 * len(self._reachable_from(member)) > len(replica.voters)

    def _has_leader(self) -> bool:
        """Returns whether there is a leader. Raises NoLeader if none can be elected."""
        if not any(map(self._has_majority, self.members)):
            raise NoLeader(f"no majority of the members can communicate: {self.members}")
        return self._find_leader() is not None

    def _find_leader(self) -> ClusterMember | None:
        """Returns the member that is followed by all that it can reach, if these are a majority."""
        for member in filter(self._has_majority, self.members):
            leader = member._replica
            if leader is not None and all(
                _follows(other, leader) for other in self._reachable_from(member)
            ):
                return member
        return None

    def _poll(self, is_done: Callable[[], bool]) -> None:
        """Waits for a condition that needs a leader. Raises NoLeader after a timeout."""
        deadline = clocks.monotonic() + ELECTION_WAIT_SECONDS
        while not is_done():
            if clocks.monotonic() > deadline:
                raise NoLeader(f"no leader within {ELECTION_WAIT_SECONDS:g} s: {self.members}")
            clocks.sleep(_POLL_INTERVAL_SECONDS)


def _name_of(number: int) -> str:
    return f"node{number}"


def _follows(member: ClusterMember, leader: ServerReplica) -> bool:
    """Returns whether `member` serves clients and accepts `leader`, which may be itself."""
    replica = member._replica
    if replica is None or not member._is_serving:
        return False
    # The Raft core knows a new leader earlier, but until `leadership` does, reads can still fail.
    return (replica.leadership.leader, replica.term) == (leader.me, leader.term)


def _listen_on_peer_ports(directory: Path, size: int, resources: ExitStack) -> list[socket.socket]:
    """Listens on the ports that are recorded in `directory`, or records free ones there."""
    path = directory / _PEER_PORTS_FILE
    is_new = not path.exists()
    ports = [0] * size if is_new else msgspec.json.decode(path.read_bytes(), type=list[int])
    if len(ports) != size:
        raise ValueError(f"{directory} holds a cluster of {len(ports)} members, not of {size}")
    listeners = [resources.enter_context(socket.create_server((LOOPBACK, port))) for port in ports]
    if is_new:
        create_directory(directory)
        with atomic_write(path) as file:
            file.write(msgspec.json.encode([each.getsockname()[1] for each in listeners]))
    return listeners
