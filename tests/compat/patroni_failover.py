"""Patroni keeps PostgreSQL running on a cluster of three members: `make patroni`.

Three PostgreSQL nodes elect a primary; the primary is killed and another takes over; then the
leader of the store is killed and the primary stays, renewing its lock through the new one. Each
step is timed and has a limit. Three nodes use the v2 API and three others v3, at the same time.
PostgreSQL refuses to run as root, so that root runs Patroni as the user `postgres`.

With `--behind etcd` or `--behind vard` v2 is served by three gateways to such a store, and one of
them is killed, too; with `--behind members` the store's members serve it from v3's keys.
"""

from __future__ import annotations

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
from http.client import HTTPConnection
from pathlib import Path
from typing import Final, NamedTuple, get_args

import orjson
import yaml

from tests.cluster.client import get
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.gateway import Behind, v2_on_three
from tests.harness.ports import lease_port
from tests.harness.processes import Server
from tests.harness.v3 import ask, encoded

# Patroni takes no smaller ttl and loop_wait, and no retry_timeout greater than half of what is
# between them: for so long a primary looks for the store before it steps down.
TTL_SECONDS = 20
LOOP_SECONDS = 1
RETRY_SECONDS = 9

START_LIMIT = 90.0
FAILOVER_LIMIT = 60.0
STORE_LIMIT = 30.0


class Failed(Exception):
    """Something was not as it should be in time."""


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
        _give_to_postgres(self._directory)
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [*_as_postgres(), _patroni(), str(config)],
                stdout=log,
                stderr=log,
                cwd=self._directory,
                start_new_session=True,
            )

    def status(self) -> dict[str, object]:
        """What Patroni says of itself; empty without an answer."""
        connection = HTTPConnection("127.0.0.1", self._rest.port, timeout=2)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", "/patroni")
            answer = connection.getresponse()
            found: dict[str, object] = orjson.loads(answer.read())
            return found
        return {}

    def is_primary(self) -> bool:
        """Returns whether Patroni holds the leader lock and its PostgreSQL accepts writes."""
        # Patroni reports "primary" as soon as it has the lock, before the promotion has finished.
        try:
            return self._holds_leader_lock() and self.sql("SELECT pg_is_in_recovery()") == "f"
        except Failed:
            return False

    def _holds_leader_lock(self) -> bool:
        connection = HTTPConnection("127.0.0.1", self._rest.port, timeout=2)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", "/primary")
            return connection.getresponse().status == HTTPStatus.OK
        return False

    def is_streaming(self) -> bool:
        return self.status().get("replication_state") == "streaming"

    def sql(self, statement: str) -> str:
        """Runs a statement and returns what psql prints. Raises Failed."""
        where = f"host=127.0.0.1 port={self._postgres.port} user=postgres dbname=postgres"
        done = subprocess.run(
            ["psql", "-XAtq", "-d", where, "-c", statement],
            env={**os.environ, "PGPASSWORD": "super", "PGCONNECT_TIMEOUT": "3"},
            capture_output=True,
            text=True,
            timeout=30,
        )
        if done.returncode:
            raise Failed(f"{self.name}: {done.stderr.strip()}")
        return done.stdout.strip()

    def kill(self) -> None:
        """SIGKILL to Patroni and to all of its PostgreSQL, and waits for the end."""
        assert self._process is not None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        while running := _working_in(self._directory / "data"):
            for process in running:
                _kill(process)

    def close(self) -> None:
        if self._process is not None:
            self.kill()
        self._rest.release()
        self._postgres.release()

    def last_words(self) -> str:
        log = self._directory / "log"
        lines = log.read_text(errors="replace").splitlines() if log.exists() else []
        return f"--- {self.name}\n" + "\n".join(lines[-15:])

    def _config(self) -> dict[str, object]:
        postgres = f"127.0.0.1:{self._postgres.port}"
        programs = postgres_programs()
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
                    "loop_wait": LOOP_SECONDS,
                    "retry_timeout": RETRY_SECONDS,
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
                # A killed primary may have written what its successor never got. If it cannot
                # be rewound, it is to begin anew: PostgreSQL's repairs are not what is tried.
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
    """What the store has of a primary's lock."""

    holder: str
    created: int
    """The index, or revision, at which it was taken."""
    seconds: int
    """How long it lasts unless it is renewed."""


def _lock_of_v2(server: Server) -> Lock:
    node = orjson.loads(get(server, "/v2/keys/service/etcd/leader").body).get("node", {})
    return Lock(node.get("value", ""), node.get("createdIndex", 0), node.get("ttl", 0))


def _lock_of_v3(server: Server) -> Lock:
    found = ask(server, "kv/range", key=encoded("/service/etcd3/leader"))
    kv = found.get("kvs", [{"value": "", "create_revision": 0, "lease": 0}])[0]
    seconds = ask(server, "lease/timetolive", ID=kv["lease"]).get("TTL", 0)
    return Lock(b64decode(kv["value"]).decode(), int(kv["create_revision"]), int(seconds))


LOCKS: Final = {"etcd": _lock_of_v2, "etcd3": _lock_of_v3}
"""By the section of Patroni's configuration, which names the API that it uses."""


class Trial:
    """Three Patronis whose configuration has that section."""

    def __init__(self, section: str, directory: Path, servers: Sequence[Server]) -> None:
        self._servers = servers
        hosts = ",".join(f"127.0.0.1:{server.port}" for server in servers)
        self.nodes = [Node(f"{section}-{n}", directory, section, hosts) for n in (1, 2, 3)]
        self._lock = LOCKS[section]

    def close(self) -> None:
        for node in self.nodes:
            node.close()

    def fail_over(self) -> None:
        """A primary is elected, and another one when it is killed. Raises Failed."""
        nodes = self.nodes
        for node in nodes:
            node.start()
        _timed("a primary is elected", START_LIMIT, lambda: _primary(nodes) is not None)
        _timed("both others stream", START_LIMIT, lambda: sum(n.is_streaming() for n in nodes) == 2)
        first = _the_primary(nodes)
        first.sql("CREATE TABLE kept (value text); INSERT INTO kept VALUES ('before')")
        replicas = [node for node in nodes if node is not first]
        _timed("the write is on both", 10, lambda: all(_kept(n) == "before" for n in replicas))

        print(f"{first.name} is the primary, and is killed.")
        first.kill()
        _timed("another takes over", FAILOVER_LIMIT, lambda: _primary(replicas) is not None)
        second = _the_primary(replicas)
        _expect(_kept(second) == "before", "the new primary has what the old one had")
        second.sql("INSERT INTO kept VALUES ('after')")
        first.start()
        _timed("the old one is a replica again", START_LIMIT, first.is_streaming)
        _timed("it has the new write", 10, lambda: _kept(first) == "before\nafter")

    @contextlib.contextmanager
    def staying(self) -> Iterator[None]:
        """The primary stays and renews its lock, whatever happens in between. Raises Failed."""
        primary, before = _the_primary(self.nodes), self._lock_now()
        timeline = primary.status()["timeline"]
        yield
        since = time.monotonic()

        def renewed() -> bool:
            lock = self._lock_now()
            _expect(lock[:2] == before[:2], f"{lock} is still {before}")
            return time.monotonic() - since > 5 and lock.seconds > TTL_SECONDS - 3

        _timed(f"{primary.name} has renewed its lock", STORE_LIMIT, renewed)
        primary.sql("INSERT INTO kept VALUES ('still')")
        _expect(_kept(primary).endswith("still"), "the primary takes writes")
        _expect(primary.status()["timeline"] == timeline, "it has been the primary all the time")

    def _lock_now(self) -> Lock:
        return self._lock(next(server for server in self._servers if server.alive))


def main(arguments: Sequence[str]) -> int:
    """Try these sections of Patroni's configuration at the same time."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat.patroni_failover")
    parser.add_argument("sections", nargs="*", help="etcd, etcd3, or both")
    parser.add_argument("--behind", choices=get_args(Behind), help="of v2's clients")
    options = parser.parse_args(arguments)
    started = time.monotonic()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="vard-patroni-")))
        directory.chmod(0o755)
        if options.behind:
            store, of_v2 = stack.enter_context(v2_on_three(options.behind))
        else:
            store = stack.enter_context(running_cluster("vard", 3))
            of_v2 = store.servers
        trials = [
            Trial(section, directory, of_v2 if section == "etcd" else store.servers)
            for section in options.sections or LOCKS
        ]
        for trial in trials:
            stack.callback(trial.close)
        pool = stack.enter_context(ThreadPoolExecutor())
        try:
            list(pool.map(Trial.fail_over, trials))
            with contextlib.ExitStack() as staying:
                for trial in trials:
                    staying.enter_context(trial.staying())
                old = _leader(store)
                _expect(old is not None, "the store has a leader")
                assert old is not None
                print(f"{old.endpoint.name} leads the store, and is killed.")
                old.kill()
                if of_v2 is not store.servers:
                    of_v2[0].kill()
                _timed("it has a new leader", STORE_LIMIT, lambda: _leader(store) is not None)
        except Failed as failure:
            words = [node.last_words() for trial in trials for node in trial.nodes]
            print(f"FAILED: {failure}", *words, sep="\n")
            return 1
    print(f"All of it took {time.monotonic() - started:.1f} s.")
    return 0


def _leader(store: Cluster) -> Server | None:
    """The running member that another one, or itself, calls the leader."""
    running = {int(member.endpoint.member_id, 16): member for member in store.alive()}
    told = [ask(member, "maintenance/status").get("leader", 0) for member in running.values()]
    return next((running[int(leader)] for leader in told if int(leader) in running), None)


def _kept(node: Node) -> str:
    try:
        return node.sql("SELECT value FROM kept")
    except Failed:
        return ""


def _primary(nodes: list[Node]) -> Node | None:
    return next((node for node in nodes if node.is_primary()), None)


def _the_primary(nodes: list[Node]) -> Node:
    primary = _primary(nodes)
    if primary is None:
        raise Failed("the primary has gone")
    return primary


def _timed(what: str, limit: float, done: Callable[[], bool]) -> None:
    """Waits for something that can only be polled for, and prints how long. Raises Failed."""
    started = time.monotonic()
    while not done():
        _expect(time.monotonic() - started < limit, f"{what} within {limit:g} s")
        time.sleep(0.2)
    print(f"  {what}: {time.monotonic() - started:.1f} s", flush=True)


def _expect(true: bool, what: str) -> None:
    if not true:
        raise Failed(f"not so: {what}")


def _as_postgres() -> list[str]:
    """For root: another user, who may nevertheless enter the directories of root's Python."""
    user = "setpriv --reuid postgres --regid postgres --clear-groups"
    rights = "--inh-caps +dac_override --ambient-caps +dac_override --"
    return [*user.split(), *rights.split()] if os.geteuid() == 0 else []


def _working_in(directory: Path) -> list[int]:
    """The processes with that working directory, oldest first: PostgreSQL's have their data's."""
    found = []
    for process in sorted(int(name) for name in os.listdir("/proc") if name.isdigit()):
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/{process}/cwd") == str(directory):
                found.append(process)
    return found


def _kill(process: int) -> None:
    """SIGKILL to a process that need not be a child, and waits for its end."""
    with contextlib.suppress(ProcessLookupError):
        handle = os.pidfd_open(process)
        try:
            signal.pidfd_send_signal(handle, signal.SIGKILL)
            select.select([handle], [], [])
        finally:
            os.close(handle)


def _give_to_postgres(directory: Path) -> None:
    if os.geteuid() == 0:
        for path in (directory, directory / "patroni.yml"):
            shutil.chown(path, "postgres", "postgres")
    directory.chmod(0o700)


def _patroni() -> str:
    """The `patroni` beside this interpreter, or the one on the PATH."""
    beside = Path(sys.executable).with_name("patroni")
    found = str(beside) if beside.exists() else shutil.which("patroni")
    if found is None:
        raise Failed("patroni is neither beside this Python nor on the PATH")
    return found


def postgres_programs() -> Path | None:
    """Where Debian has the programs of its newest PostgreSQL, None if it is not installed."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return found[-1].parent if found else None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
