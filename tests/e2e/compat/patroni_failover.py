"""Tests Patroni and PostgreSQL on a three-member cluster (`make patroni`).

Three Patroni nodes elect a primary. The primary is killed, and a replica must take over. Then the
leader of the store is killed, and the primary must keep its lock by renewing it through the new
leader. One Patroni cluster uses the v2 API and a second one uses v3, concurrently. The duration of
each step is printed.

With `--behind etcd` or `--behind vard`, three gateways serve v2 in front of that store, and one of
them is killed too. With `--behind members`, the members themselves emulate v2 over v3.

With `--takeover`, Patroni runs on etcd, and must keep its primary while a standby takes over.

PostgreSQL does not run as root, so root starts Patroni as the user `postgres`.
"""

import argparse
import contextlib
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from base64 import b64decode
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final, NamedTuple, get_args

import orjson
import yaml

from tests.harness.clients.v2 import get
from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.gateway import Upstream, v2_on_three
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Server
from tests.harness.servers.standby import kill_command, vardctl
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl.commands.coordination.pidfd import pidfd_open, pidfd_send_signal

# These are the smallest ttl and loop_wait that Patroni accepts, which makes the failover fast.
TTL_SECONDS = 20
LOOP_WAIT_SECONDS = 1
RETRY_TIMEOUT_SECONDS = (TTL_SECONDS - LOOP_WAIT_SECONDS) // 2
"""A primary steps down if it cannot reach the store for this long. Patroni allows no more."""

STEP_TIMEOUT_SECONDS = 5 * TIMEOUT_SECONDS
"""A step can include initdb, a base backup or the expiry of the lock."""

POLL_INTERVAL_SECONDS = 0.2

# A lock that has lost less than FRESH_LOCK_SECONDS of its TTL after OBSERVATION_SECONDS was
# renewed.
OBSERVATION_SECONDS = 5
FRESH_LOCK_SECONDS = 3

LOG_TAIL_LINES = 15


class Failed(Exception):
    """A check failed or a step timed out."""


class Node:
    """One Patroni process and its PostgreSQL."""

    def __init__(self, name: str, directory: Path, section: str, hosts: str) -> None:
        self.name = name
        self._directory = directory / name
        self._directory.mkdir()
        self._rest = lease_port()
        self._postgres = lease_port()
        self._section = section
        self._hosts = hosts
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        config = self._directory / "patroni.yml"
        config.write_text(yaml.safe_dump(self._config()))
        _chown_to_postgres(self._directory)
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [*_as_postgres(), _find_patroni(), str(config)],
                stdout=log,
                stderr=log,
                cwd=self._directory,
                start_new_session=True,
            )

    def _get(self, path: str) -> tuple[int, bytes] | None:
        """Returns the status and body from Patroni's REST API, or None if it does not respond."""
        connection = HTTPConnection("127.0.0.1", self._rest.port, timeout=TIMEOUT_SECONDS)
        with contextlib.suppress(OSError, HTTPException), contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()
        return None

    def status(self) -> dict[str, object]:
        """Returns Patroni's status document, which is empty if Patroni does not respond."""
        response = self._get("/patroni")
        if response is None or not response[1]:
            return {}
        document: dict[str, object] = orjson.loads(response[1])
        return document

    def timeline(self) -> object:
        """Returns PostgreSQL's timeline, which advances with every promotion. Raises Failed."""
        # Patroni omits the timeline if its own query to PostgreSQL has just timed out.
        return _wait_for(f"{self.name} reports its timeline", lambda: self.status().get("timeline"))

    def is_primary(self) -> bool:
        """Returns whether Patroni holds the leader lock and its PostgreSQL accepts writes."""
        # Patroni reports "primary" as soon as it has the lock, before the promotion has finished.
        try:
            return self._holds_leader_lock() and self.sql("SELECT pg_is_in_recovery()") == "f"
        except Failed:
            return False

    def _holds_leader_lock(self) -> bool:
        response = self._get("/primary")
        return response is not None and response[0] == HTTPStatus.OK

    def is_streaming(self) -> bool:
        return self.status().get("replication_state") == "streaming"

    def sql(self, statement: str) -> str:
        """Runs a statement and returns what psql prints. Raises Failed."""
        conninfo = f"host=127.0.0.1 port={self._postgres.port} user=postgres dbname=postgres"
        try:
            result = subprocess.run(
                ["psql", "-XAtq", "-d", conninfo, "-c", statement],
                env={**os.environ, "PGPASSWORD": "super"},
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
            )
        except subprocess.TimeoutExpired as error:
            raise Failed(f"{self.name}: {error}") from error
        if result.returncode:
            raise Failed(f"{self.name}: {result.stderr.strip()}")
        return result.stdout.strip()

    def rows(self) -> list[str]:
        """Returns the values in the test table, or no values if the query fails."""
        try:
            return self.sql("SELECT value FROM writes").splitlines()
        except Failed:
            return []

    def kill(self) -> None:
        """Kills Patroni and all PostgreSQL processes, and waits for them to exit."""
        assert self._process is not None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        # PostgreSQL leaves Patroni's process group, but always runs in its data directory.
        while pids := _pids_running_in(self._directory / "data"):
            for pid in pids:
                _kill(pid)

    def close(self) -> None:
        if self._process is not None:
            self.kill()
        self._rest.release()
        self._postgres.release()

    def log_tail(self) -> str:
        log = self._directory / "log"
        lines = log.read_text(errors="replace").splitlines() if log.exists() else []
        return f"--- {self.name}\n" + "\n".join(lines[-LOG_TAIL_LINES:])

    def _config(self) -> dict[str, object]:
        postgres = f"127.0.0.1:{self._postgres.port}"
        programs = find_postgres_bin()
        if programs is None:
            raise Failed("PostgreSQL is not installed")
        return {
            "scope": self._section,
            "name": self.name,
            "restapi": {
                "listen": f"127.0.0.1:{self._rest.port}",
                "connect_address": f"127.0.0.1:{self._rest.port}",
            },
            self._section: {"hosts": self._hosts},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL_SECONDS,
                    "loop_wait": LOOP_WAIT_SECONDS,
                    "retry_timeout": RETRY_TIMEOUT_SECONDS,
                    "maximum_lag_on_failover": 1_048_576,
                    "postgresql": {"use_pg_rewind": True},
                },
                "initdb": [{"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": postgres,
                "connect_address": postgres,
                "data_dir": str(self._directory / "data"),
                "bin_dir": str(programs),
                "pgpass": str(self._directory / "pgpass"),
                # A killed primary may have WAL that its successor never received. If pg_rewind
                # fails, it starts from a new base backup, as PostgreSQL is not under test.
                "remove_data_directory_on_rewind_failure": True,
                "remove_data_directory_on_diverged_timelines": True,
                "authentication": {
                    "superuser": {"username": "postgres", "password": "super"},
                    "replication": {"username": "replicator", "password": "copy"},
                },
                "parameters": {"unix_socket_directories": str(self._directory)},
                "pg_hba": [
                    "host all all 127.0.0.1/32 scram-sha-256",
                    "host replication replicator 127.0.0.1/32 scram-sha-256",
                    "local all all trust",
                ],
            },
        }


class Lock(NamedTuple):
    """The primary's leader key in the store. All fields are empty if there is none."""

    holder: str = ""
    created: int = 0
    """The v2 index or v3 revision at which the lock was acquired."""
    remaining_seconds: int = 0


def _read_v2_lock(server: Server) -> Lock | None:
    # A follower or a gateway could serve a plain read from before the failover.
    response = get(server, "/v2/keys/service/etcd/leader?quorum=true")
    if response.status == HTTPStatus.NOT_FOUND:
        return Lock()
    if response.status != HTTPStatus.OK:
        return None
    node = orjson.loads(response.body)["node"]
    return Lock(node["value"], node["createdIndex"], node.get("ttl", 0))


def _read_v3_lock(server: Server) -> Lock | None:
    response = post_v3(server, "kv/range", key=to_base64("/service/etcd3/leader"))
    if "error" in response:
        return None
    if "kvs" not in response:
        return Lock()
    kv = response["kvs"][0]
    remaining = post_v3(server, "lease/timetolive", ID=kv["lease"]).get("TTL", 0)
    return Lock(b64decode(kv["value"]).decode(), int(kv["create_revision"]), int(remaining))


LOCK_READERS: Final = {"etcd": _read_v2_lock, "etcd3": _read_v3_lock}
"""Each key is a section of Patroni's configuration, which selects the API.

A reader returns None if the store responds with an error, as it may during an election.
"""


class PatroniCluster:
    """A PatroniCluster has three nodes that reach the store through the same API."""

    def __init__(self, section: str, directory: Path, servers: Sequence[Server]) -> None:
        self._servers = servers
        hosts = ",".join(f"127.0.0.1:{server.port}" for server in servers)
        self.nodes = [Node(f"{section}-{n}", directory, section, hosts) for n in (1, 2, 3)]
        self._lock_reader = LOCK_READERS[section]

    def close(self) -> None:
        for node in self.nodes:
            node.close()

    def start(self) -> tuple[Node, list[Node]]:
        """Returns the primary and the replicas, once all have a first write. Raises Failed."""
        nodes = self.nodes
        for node in nodes:
            node.start()
        old = _wait_for("a primary is elected", lambda: _find_primary(nodes))
        replicas = [node for node in nodes if node is not old]
        _wait_for("both replicas stream", lambda: all(node.is_streaming() for node in replicas))
        old.sql("CREATE TABLE writes (value text); INSERT INTO writes VALUES ('before')")
        _wait_for(
            "both replicas have the write",
            lambda: all(node.rows() == ["before"] for node in replicas),
        )
        return old, replicas

    def move_to(self, servers: Sequence[Server]) -> None:
        """Makes the checks read another store. Patroni's own addresses stay."""
        self._servers = servers

    def fail_over(self) -> None:
        """Starts the nodes, kills the primary, and checks the failover. Raises Failed."""
        old, replicas = self.start()
        print(f"Killing the primary, {old.name}.")
        old.kill()
        new = _wait_for("a replica takes over", lambda: _find_primary(replicas))
        _expect(new.rows() == ["before"], "the new primary has the old primary's write")
        new.sql("INSERT INTO writes VALUES ('after')")
        old.start()
        _wait_for("the old primary rejoins as a replica", old.is_streaming)
        _wait_for("it has the new write", lambda: old.rows() == ["before", "after"])

    @contextlib.contextmanager
    def expect_stable_primary(self) -> Iterator[None]:
        """Checks that the primary survives the `with` block and renews its lock. Raises Failed."""
        primary = _wait_for("there is a primary", lambda: _find_primary(self.nodes))
        before = _wait_for("its lock is readable", self._read_lock)
        _expect(before.holder == primary.name, f"{primary.name} holds {before}")
        timeline = primary.timeline()
        yield
        observed_since = time.monotonic()

        def is_renewed() -> bool:
            # The clock is read first, so that a slow read cannot count as observation time.
            observed_seconds = time.monotonic() - observed_since
            lock = self._read_lock()
            if lock is None:
                return False
            unchanged = lock.holder == before.holder and lock.created == before.created
            _expect(unchanged, f"{lock} is still {before}")
            is_fresh = lock.remaining_seconds > TTL_SECONDS - FRESH_LOCK_SECONDS
            return is_fresh and observed_seconds > OBSERVATION_SECONDS

        _wait_for(f"{primary.name} has renewed its lock", is_renewed)
        primary.sql("INSERT INTO writes VALUES ('still')")
        _expect("still" in primary.rows(), "the primary accepts writes")
        _expect(primary.timeline() == timeline, "the primary was never demoted")

    def _read_lock(self) -> Lock | None:
        return self._lock_reader(next(server for server in self._servers if server.alive))


def main(arguments: Sequence[str]) -> int:
    """Runs one Patroni cluster for each chosen API, and returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.compat.patroni_failover")
    parser.add_argument("sections", nargs="*", help="etcd, etcd3, or both")
    parser.add_argument("--behind", choices=get_args(Upstream), help="what emulates v2 over v3")
    parser.add_argument("--takeover", action="store_true", help="move from etcd to a standby")
    options = parser.parse_args(arguments)
    started = time.monotonic()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="vard-patroni-")))
        directory.chmod(0o755)
        if options.takeover:
            return _run_takeover(stack, directory)
        if options.behind:
            store, v2_servers = stack.enter_context(v2_on_three(options.behind))
        else:
            store = stack.enter_context(running_cluster("vard", 3))
            v2_servers = store.servers
        clusters = [
            PatroniCluster(section, directory, v2_servers if section == "etcd" else store.servers)
            for section in options.sections or LOCK_READERS
        ]
        for cluster in clusters:
            stack.callback(cluster.close)
        pool = stack.enter_context(ThreadPoolExecutor())
        try:
            list(pool.map(PatroniCluster.fail_over, clusters))
            with contextlib.ExitStack() as checks:
                for cluster in clusters:
                    checks.enter_context(cluster.expect_stable_primary())
                leader = _wait_for("the store has a leader", lambda: _find_leader(store))
                print(f"Killing the leader of the store, {leader.endpoint.name}.")
                leader.kill()
                has_gateways = v2_servers is not store.servers
                if has_gateways:
                    v2_servers[0].kill()
                _wait_for("the store has a new leader", lambda: _find_leader(store))
        except Failed as failure:
            logs = [node.log_tail() for cluster in clusters for node in cluster.nodes]
            print(f"FAILED: {failure}", *logs, sep="\n")
            return 1
    print(f"Passed in {time.monotonic() - started:.1f} s.")
    return 0


def _run_takeover(stack: contextlib.ExitStack, directory: Path) -> int:
    etcd = stack.enter_context(running_cluster("etcd", 3, ["--enable-v2=false"])).servers
    urls = [server.endpoint.client_url for server in etcd]
    standby = stack.enter_context(contextlib.closing(Cluster("vard", 3)))
    for server, url in zip(standby.servers, urls, strict=True):
        server.extra_flags = (f"--standby-of={','.join(urls)}", f"--takeover-client-urls={url}")
    standby.start()
    members = standby.servers
    patroni = stack.enter_context(contextlib.closing(PatroniCluster("etcd3", directory, etcd)))
    try:
        primary, _ = patroni.start()
        _wait_for("the standby is verified", lambda: not vardctl(members, "standby").status)
        with patroni.expect_stable_primary():
            result = vardctl(
                members, "standby", "takeover", "-y", "--stop-source", kill_command(*etcd)
            )
            _expect(result.status == 0, f"the takeover succeeds: {result}")
            patroni.move_to(members)
            # By then, a lock that is not renewed on the new cluster has expired.
            deadline = time.monotonic() + TTL_SECONDS
            while time.monotonic() < deadline:
                writable = [n for n in patroni.nodes if n.sql("SELECT pg_is_in_recovery()") == "f"]
                _expect(writable == [primary], f"{primary.name} is the only primary")
                time.sleep(LOOP_WAIT_SECONDS)
    except Failed as failure:
        print(f"FAILED: {failure}", *(node.log_tail() for node in patroni.nodes), sep="\n")
        return 1
    print("Passed: PostgreSQL kept its one primary through the takeover.")
    return 0


def _find_leader(store: Cluster) -> Server | None:
    """Returns a running member that any member reports as the leader."""
    running = {int(member.endpoint.member_id, 16): member for member in store.alive()}
    for member in running.values():
        leader_id = int(post_v3(member, "maintenance/status").get("leader", 0))
        if leader_id in running:
            return running[leader_id]
    return None


def _find_primary(nodes: list[Node]) -> Node | None:
    return next((node for node in nodes if node.is_primary()), None)


def _wait_for[T](description: str, poll: Callable[[], T | None]) -> T:
    """Returns the first true result of `poll`, and prints how long it took. Raises Failed."""
    started = time.monotonic()
    while not (result := poll()):
        if time.monotonic() - started > STEP_TIMEOUT_SECONDS:
            raise Failed(f"timed out after {STEP_TIMEOUT_SECONDS:g} s: {description}")
        time.sleep(POLL_INTERVAL_SECONDS)
    print(f"  {description}: {time.monotonic() - started:.1f} s", flush=True)
    return result


def _expect(condition: bool, description: str) -> None:
    if not condition:
        raise Failed(f"expected: {description}")


def _as_postgres() -> list[str]:
    """Returns the command prefix that switches from root to the user `postgres`."""
    user = "setpriv --reuid postgres --regid postgres --clear-groups"
    # Python may be installed in a directory that only root can enter.
    capabilities = "--inh-caps +dac_override --ambient-caps +dac_override --"
    return [*user.split(), *capabilities.split()] if os.geteuid() == 0 else []


def _pids_running_in(directory: Path) -> list[int]:
    """Returns the processes with this working directory, in ascending order of PID."""
    pids = []
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdigit()):
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/{pid}/cwd") == str(directory):
                pids.append(pid)
    return pids


def _kill(pid: int) -> None:
    """Kills a process, which need not be a child, and waits for it to exit."""
    with contextlib.suppress(ProcessLookupError):
        handle = pidfd_open(pid)
        try:
            pidfd_send_signal(handle, signal.SIGKILL)
            select.select([handle], [], [])
        finally:
            os.close(handle)


def _chown_to_postgres(directory: Path) -> None:
    if os.geteuid() == 0:
        for path in (directory, directory / "patroni.yml"):
            shutil.chown(path, "postgres", "postgres")
    directory.chmod(0o700)


def _find_patroni() -> str:
    """Returns the `patroni` next to this interpreter, or else the one on the PATH."""
    beside = Path(sys.executable).with_name("patroni")
    path = str(beside) if beside.exists() else shutil.which("patroni")
    if path is None:
        raise Failed("patroni is neither beside this Python nor on the PATH")
    return path


def find_postgres_bin() -> Path | None:
    """Returns the bin directory of Debian's newest PostgreSQL, or None if none is installed."""
    initdbs = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return initdbs[-1].parent if initdbs else None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
