"""Runs local clusters of etcd or vard_http, with the same flags for both."""

import itertools
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

from loadtest import procfs, slow_sync
from loadtest.client import RequestFailed, request, request_ok
from loadtest.processes import member_settings, spawn_member
from loadtest.servers import Server

V2_FLAGS = ("--enable-v2",)
START_TIMEOUT_SECONDS = 90.0

_POLL_SECONDS = 0.02

_IDLE_WINDOW_SECONDS = 0.2
_IDLE_CPU_SECONDS = 0.025
"""Heartbeats take less than this in a window. Linux counts CPU time in steps of 0.01 s."""
_IDLE_TIMEOUT_SECONDS = 4.0
"""A server that is never idle must not make the benchmark much longer."""

# Below Linux's ephemeral range, and apart from the ports of the tests' harness.
_PORTS = range(11_000, 20_000)
_PORT_CANDIDATES = itertools.cycle(random.sample(_PORTS, len(_PORTS)))


class StartFailed(RuntimeError):
    """A member exited or did not become healthy. The message includes the end of its log."""


class NoLeader(RuntimeError):
    """No member reports that it is the leader."""


class Member:
    """One server process. It leads a process group, whose ID is its `pid`."""

    def __init__(self, name: str, directory: Path, scheme: str, sync_ms: float | None) -> None:
        self.name = name
        self.port = free_port()
        self.peer_port = free_port()
        self._listen_peer_url = f"{scheme}://127.0.0.1:{self.peer_port}"
        self.peer_url = self._listen_peer_url
        self.data = directory / name
        self.url = f"{scheme}://127.0.0.1:{self.port}"
        self._log = directory / f"{name}.log"
        self._process: subprocess.Popen[bytes] | None = None
        self.sync_file = directory / f"{name}.sync-ms"
        self._wrapper = []
        if sync_ms is not None:
            slow_sync.set_delay(self.sync_file, sync_ms)
            self._wrapper = slow_sync.wrapper(self.sync_file)

    @property
    def pid(self) -> int:
        if self._process is None:
            raise RuntimeError(f"{self.name} is not running")
        return self._process.pid

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self, server: Server, cluster_flags: Sequence[str]) -> None:
        """Starts the process without waiting for it to be healthy."""
        own = member_settings(self.name, self.data, self.url, self._listen_peer_url, self.peer_url)
        own_flags = [f"--{name}={value}" for name, value in own.items()]
        self._process = spawn_member(
            [*self._wrapper, *server.command, *own_flags, *cluster_flags],
            self._log,
            cwd=self.data.parent,
            environment={**clean_environment(), **server.environment},
        )

    def kill(self, signal_number: int = signal.SIGKILL) -> None:
        """Sends a signal to the process group, without waiting."""
        if self.alive:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal_number)

    def wait_for_exit(self) -> None:
        if self._process is not None:
            self._process.wait()

    def healthy(self, tls: ssl.SSLContext | None) -> bool:
        try:
            return b'"true"' in request(self.port, "GET", "/health", timeout=2.0, tls=tls).body
        except RequestFailed:
            return False

    def start_failure(self, problem: str) -> StartFailed:
        """Returns an error that quotes the end of the member's log."""
        end = "\n".join(self._log.read_text(errors="replace").splitlines()[-20:])
        return StartFailed(f"{self.name} {problem}; its log ends:\n{end}")


class Cluster:
    """Runs new members for the duration of a `with` block, then deletes their data.

    With `certificates`, a directory that has ca, member and client as .crt and .key, clients and
    peers use mutual TLS. Without `client_cert_auth`, clients need no certificate. The members are
    killed when the thread that started them exits, so use the main thread.
    """

    def __init__(
        self,
        server: Server,
        size: int = 3,
        parent: Path | None = None,
        flags: Sequence[str] = (),
        certificates: Path | None = None,
        link_to: Callable[[int], str] | None = None,
        sync_ms: float | None = None,
        client_cert_auth: bool = True,
    ) -> None:
        """`link_to` returns the URL by which the other members reach a peer port.

        `sync_ms` is added to each sync, until a member's `sync_file` is changed. With None, syncs
        are not intercepted at all, which saves a little time compared with 0.
        """
        self._sync_ms = sync_ms
        self.certificates = certificates
        self.start_seconds = 0.0
        """The time that the last start took, until all members were healthy."""
        self._server = server
        self._tls = _client_context(certificates) if certificates else None
        self._directory = Path(tempfile.mkdtemp(prefix="loadtest-", dir=parent)).absolute()
        scheme = "https" if certificates else "http"
        self.members = [Member(f"m{n}", self._directory, scheme, sync_ms) for n in range(size)]
        if link_to is not None:
            for member in self.members:
                member.peer_url = link_to(member.peer_port)
        self._flags = [
            self.initial_cluster_flag,
            f"--initial-cluster-token={self._directory.name}",
            *(_tls_flags(certificates, client_cert_auth) if certificates else ()),
            *flags,
        ]

    def __enter__(self) -> Self:
        try:
            self._start(START_TIMEOUT_SECONDS)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._kill()
        shutil.rmtree(self._directory, ignore_errors=True)

    @property
    def addresses(self) -> list[tuple[str, int]]:
        return [("127.0.0.1", member.port) for member in self.members]

    @property
    def initial_cluster_flag(self) -> str:
        return "--initial-cluster=" + ",".join(f"{m.name}={m.peer_url}" for m in self.members)

    def restart(
        self, timeout_seconds: float = START_TIMEOUT_SECONDS, server: Server | None = None
    ) -> float:
        """Kills and starts all members, as `server` if given. Returns the seconds until healthy."""
        self._kill()
        self._server = server or self._server
        self._start(timeout_seconds)
        return self.start_seconds

    def stop(self) -> None:
        """Shuts all members down as an operator would, and keeps their data."""
        self._kill(signal.SIGTERM)

    def add_learner(self) -> Member:
        """Adds and starts an empty member without waiting for it. The cluster must not use TLS."""
        learner = Member(f"m{len(self.members)}", self._directory, "http", self._sync_ms)
        body = json.dumps({"peerURLs": [learner.peer_url], "isLearner": True})
        request_ok(self.members[0].port, "POST", "/v3/cluster/member/add", body)
        self.members.append(learner)
        flags = [self.initial_cluster_flag, "--initial-cluster-state=existing"]
        learner.start(self._server, [*self._flags, *flags])
        return learner

    def cpu_seconds(self) -> float:
        """Returns the user and system time of all running members."""
        return sum(procfs.cpu_seconds(member.pid) for member in self.members if member.alive)

    def await_idle(self) -> None:
        """Waits until the members use almost no CPU time, but only for a few seconds."""
        deadline = time.monotonic() + _IDLE_TIMEOUT_SECONDS
        while any(member.alive for member in self.members) and time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(_IDLE_WINDOW_SECONDS)
            if self.cpu_seconds() - before < _IDLE_CPU_SECONDS:
                return

    def leader(self) -> Member:
        """Returns the leader, which needs the v2 API. Raises NoLeader if there is none for 10 s."""
        _, port = find_leader(self.addresses, tls=self._tls)
        return next(member for member in self.members if member.port == port)

    def follower(self) -> Member:
        """Returns a follower, or the leader if it is the only member."""
        leader = self.leader()
        return next((member for member in self.members if member is not leader), leader)

    def _start(self, timeout_seconds: float) -> None:
        began = time.monotonic()
        for member in self.members:
            member.start(self._server, self._flags)
        for member in self.members:
            while not member.healthy(self._tls):
                if exited := [each for each in self.members if not each.alive]:
                    raise exited[0].start_failure("exited")
                if time.monotonic() - began > timeout_seconds:
                    raise member.start_failure(f"is not healthy after {timeout_seconds:g} s")
                time.sleep(_POLL_SECONDS)
        self.start_seconds = time.monotonic() - began

    def _kill(self, signal_number: int = signal.SIGKILL) -> None:
        for member in self.members:
            member.kill(signal_number)
        for member in self.members:
            member.wait_for_exit()


def clean_environment() -> dict[str, str]:
    """Returns the environment without the variables that configure etcd or a proxy."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("ETCD") and not name.lower().endswith("_proxy")
    }


def _tls_flags(certificates: Path, client_cert_auth: bool) -> list[str]:
    own = (f"cert-file={certificates}/member.crt", f"key-file={certificates}/member.key")
    mutual = (*own, f"trusted-ca-file={certificates}/ca.crt", "client-cert-auth=true")
    return [
        *(f"--{setting}" for setting in (mutual if client_cert_auth else own)),
        *(f"--peer-{setting}" for setting in mutual),
    ]


def _client_context(certificates: Path) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=certificates / "ca.crt")
    context.load_cert_chain(certificates / "client.crt", certificates / "client.key")
    return context


def find_leader(
    addresses: Sequence[tuple[str, int]], seconds: float = 10.0, tls: ssl.SSLContext | None = None
) -> tuple[str, int]:
    """Finds the leader by /v2/stats/self, as vard's benchmark does. Raises NoLeader."""
    deadline = time.monotonic() + seconds
    while True:
        for host, port in addresses:
            if _leads(host, port, tls):
                return host, port
        if time.monotonic() > deadline:
            raise NoLeader(f"none of {addresses} leads")
        time.sleep(0.1)


def _leads(host: str, port: int, tls: ssl.SSLContext | None) -> bool:
    try:
        response = request(port, "GET", "/v2/stats/self", timeout=2.0, host=host, tls=tls)
    except RequestFailed:
        return False
    return response.status == 200 and response.json()["state"] == "StateLeader"


def free_port() -> int:
    """Returns a port of 127.0.0.1 that is free and has not been handed out recently."""
    for port in itertools.islice(_PORT_CANDIDATES, 200):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise RuntimeError(f"no free port among 200 of {_PORTS}")
