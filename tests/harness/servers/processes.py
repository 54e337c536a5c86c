"""Runs etcd or vard_http as a process, with the same flags for both."""

import atexit
import functools
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Literal

from loadtest.processes import Limits, member_settings, spawn_member
from tests.harness.clients.wire import Connection
from tests.harness.paths import ROOT
from tests.harness.servers import fork_server
from tests.harness.servers.fork_server import ForkedProcess
from tests.harness.servers.ports import PortLease, lease_fixed_port, lease_port
from tests.harness.servers.readiness import is_ready
from tests.harness.timeouts import TIMEOUT_SECONDS

Kind = Literal["etcd", "vard"]

TOKEN = "etcd-cluster"

READY_POLL_SECONDS = 0.03
"""Each poll opens a connection, so a shorter interval takes processor time from other tests."""

_LIVE: set[Server] = set()


class EtcdMissing(RuntimeError):
    """No `etcd` is on the PATH."""


class StartFailed(RuntimeError):
    """A server exited or timed out before it was ready. The message includes its log."""


class ServerDied(RuntimeError):
    """A server exited unexpectedly. The message includes its log."""


class AddressInUse(StartFailed):
    """Another program bound a port after it was leased."""


class Endpoint:
    """Holds the name and the two leased ports of one member."""

    def __init__(
        self, name: str = "default", peer_port: int | None = None, client_port: int | None = None
    ) -> None:
        self.name = name
        self._client = lease_port() if client_port is None else lease_fixed_port(client_port)
        self._peer = lease_port() if peer_port is None else lease_fixed_port(peer_port)

    @property
    def client_port(self) -> int:
        return self._client.port

    @property
    def client_url(self) -> str:
        return _url(self._client)

    @property
    def peer_url(self) -> str:
        return _url(self._peer)

    @property
    def member_id(self) -> str:
        """Returns the ID as etcd prints it, without leading zeros (v2 contract 3)."""
        digest = hashlib.sha1((self.peer_url + TOKEN).encode()).digest()
        return f"{int.from_bytes(digest[:8]):x}"

    def release(self) -> None:
        self._client.release()
        self._peer.release()


class Server:
    """One member: a process, its ports and its data directory.

    A process that is not forked by fork_server.py is killed when the thread that started it exits,
    so start servers from the main thread.

    `limits` (soft and hard, for setrlimit), `module` (what Python runs) and `source` (a directory
    with another version of the module) apply from the next start.
    """

    def __init__(
        self,
        kind: Kind,
        endpoint: Endpoint | None = None,
        *,
        initial_cluster: str | None = None,
        initial_cluster_state: str = "new",
        members: int = 1,
        extra_flags: Sequence[str] = (),
    ) -> None:
        self.kind: Kind = kind
        self.endpoint = endpoint or Endpoint()
        self.members = members
        self.extra_flags = tuple(extra_flags)
        self.limits: Limits = {}
        self.module = "vard_http"
        self.source: Path | None = None
        self.directory = Path(tempfile.mkdtemp(prefix=f"vard-http-test-{kind}-"))
        self._initial_cluster = initial_cluster or f"{self.endpoint.name}={self.endpoint.peer_url}"
        self._initial_cluster_state = initial_cluster_state
        self._process: subprocess.Popen[bytes] | ForkedProcess | None = None

    def __enter__(self) -> Server:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    @property
    def port(self) -> int:
        """Returns the client port."""
        return self.endpoint.client_port

    @property
    def pid(self) -> int:
        return self._running().pid

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def connect(self) -> Connection:
        """Opens a connection to the client port. Raises ServerDied if the process has exited."""
        try:
            return Connection(self.port)
        except OSError as error:
            if self.alive:
                raise
            raise ServerDied(self._exit_report()) from error

    def log(self) -> str:
        """Returns the process's stdout and stderr, over all its starts."""
        path = self.directory / "log"
        return path.read_text(errors="replace") if path.exists() else ""

    def command(self) -> list[str]:
        """Returns the command line, in which etcd and vard_http differ only in the program."""
        program = [_etcd()] if self.kind == "etcd" else [sys.executable, "-m", self.module]
        if self.source is not None:
            # -P keeps the working directory, which has this version, off the module path.
            program = ["env", f"PYTHONPATH={self.source}", sys.executable, "-P", "-m", self.module]
        endpoint = self.endpoint
        data_dir = self.directory / "data"
        peer_url = endpoint.peer_url
        flags = {
            **member_settings(endpoint.name, data_dir, endpoint.client_url, peer_url, peer_url),
            "initial-cluster": self._initial_cluster,
            "initial-cluster-token": TOKEN,
            "initial-cluster-state": self._initial_cluster_state,
        }
        named = [part for name, value in flags.items() for part in (f"--{name}", value)]
        arguments = ["--enable-v2", *named, *self.extra_flags]
        if self.kind == "etcd" and etcd_release() >= (3, 6):
            arguments = [flag for flag in arguments if not flag.startswith("--enable-v2")]
        return [*program, *arguments]

    def spawn(self) -> None:
        """Starts the process and does not wait for it."""
        if self.alive:
            raise RuntimeError(f"{self.endpoint.name} is running already")
        command = self.command()
        log_path = self.directory / "log"
        program_length = len(fork_server.COMMAND)
        if command[:program_length] == fork_server.COMMAND:
            self._process = ForkedProcess(command[program_length:], log_path, self.limits)
        else:
            self._process = spawn_member(command, log_path, cwd=ROOT, limits=self.limits)
        _LIVE.add(self)

    def start(self, timeout: float = TIMEOUT_SECONDS) -> None:
        """Starts the process and waits until it serves. Raises StartFailed."""
        fresh = not (self.directory / "data").exists()
        self.spawn()
        self.wait_ready(timeout, fresh=fresh)

    def wait_ready(self, timeout: float = TIMEOUT_SECONDS, *, fresh: bool = False) -> None:
        """Waits for a leader and, if `fresh`, until the members have published themselves."""
        deadline = time.monotonic() + timeout
        while not is_ready(self.port, self.members, fresh=fresh):
            if not self.alive:
                raise self._start_failure(f"ended with status {self._running().returncode}")
            if time.monotonic() > deadline:
                raise self._start_failure(f"was not ready within {timeout:g} s")
            time.sleep(READY_POLL_SECONDS)

    def kill(self) -> None:
        """Sends SIGKILL and waits for the process to exit."""
        self.signal(signal.SIGKILL)
        self.wait_end()

    def terminate(self, timeout: float = TIMEOUT_SECONDS) -> int:
        """Sends SIGTERM and returns the exit status."""
        self.signal(signal.SIGTERM)
        return self.wait_end(timeout)

    def pause(self) -> None:
        """Sends SIGSTOP and waits until all threads have stopped. Connections stay open."""
        self.signal(signal.SIGSTOP)
        if isinstance(self._process, ForkedProcess):
            self._process.wait_until_stopped()
        else:
            os.waitid(os.P_PID, self.pid, os.WSTOPPED)

    def resume(self) -> None:
        """Sends SIGCONT."""
        self.signal(signal.SIGCONT)

    def signal(self, number: signal.Signals) -> None:
        """Sends a signal without waiting."""
        self._running().send_signal(number)

    def wait_end(self, timeout: float = TIMEOUT_SECONDS) -> int:
        """Waits for the process to exit, and returns its status or the negated signal number."""
        return self._running().wait(timeout)

    def restart(self, timeout: float = TIMEOUT_SECONDS) -> None:
        """Kills the process if it runs and starts it again on the same data."""
        if self.alive:
            self.kill()
        self.start(timeout)

    def close(self) -> None:
        """Kills the process, removes its data and releases its ports."""
        if isinstance(self._process, ForkedProcess):
            self._process.save_coverage()
        if self.alive:
            self.kill()
        _LIVE.discard(self)
        shutil.rmtree(self.directory, ignore_errors=True)
        self.endpoint.release()

    def _running(self) -> subprocess.Popen[bytes] | ForkedProcess:
        if self._process is None:
            raise RuntimeError(f"{self.endpoint.name} was never started")
        return self._process

    def _start_failure(self, what: str) -> StartFailed:
        in_use = "address already in use" in self.log().lower()
        failure = AddressInUse if in_use else StartFailed
        return failure(f"{self.kind} {self.endpoint.name} {what}; {self._log_tail()}")

    def _exit_report(self) -> str:
        status = self._running().returncode
        return f"{self.kind} {self.endpoint.name} ended with status {status}; {self._log_tail()}"

    def _log_tail(self) -> str:
        lines = self.log().splitlines()
        return "its log ends:\n" + "\n".join(lines[-40:])


def start_server(kind: Kind, extra_flags: Sequence[str] = ()) -> Server:
    """Starts a new single-member cluster, to be closed by `with`. Raises StartFailed."""
    for _ in range(5):
        server = Server(kind, extra_flags=extra_flags)
        try:
            server.start()
        except AddressInUse:
            server.close()
        except BaseException:
            server.close()
            raise
        else:
            return server
    raise StartFailed("every leased port was in use")


def _url(lease: PortLease) -> str:
    return f"http://127.0.0.1:{lease.port}"


def _etcd() -> str:
    path = shutil.which("etcd")
    if path is None:
        raise EtcdMissing("no `etcd` on the PATH: install Debian's etcd-server 3.4")
    return path


@functools.cache
def etcd_release() -> tuple[int, int]:
    """Returns the version of the etcd on the PATH, such as (3, 4). 3.6 removed the v2 API."""
    result = subprocess.run([_etcd(), "--version"], capture_output=True, text=True, check=True)
    major, minor, *_ = result.stdout.partition("etcd Version: ")[2].split(".")
    return int(major), int(minor)


def _close_all() -> None:
    for server in list(_LIVE):
        server.close()


atexit.register(_close_all)
