"""Members that start on etcd's data have every write that etcd has acknowledged.

Each history has kills of etcd, members that lag, entries that were never committed, and perhaps a
new member. The new members are killed too. START_SEEDS=0:50 runs more histories. The etcd is the
first one on the PATH.
"""

import contextlib
import itertools
import json
import os
import random
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.migration.replacement import checksums
from tests.harness.clients import v2, v3
from tests.harness.clients.http1 import MalformedResponse
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.wire import Connection, ConnectionEnded, ReadTimeout
from tests.harness.samples.etcd_content import without_ttl
from tests.harness.samples.etcd_histories import KEEP_ALARMS, History, content_of, download
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import add_member, id_of, joining_server, remove_member
from tests.harness.servers.processes import Endpoint
from tests.harness.servers.repairs import assert_healthy, wait_for_log
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.transfers import data_dirs, run
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.etcd

SEEDS = range(*map(int, os.environ.get("START_SEEDS", "0:4").split(":")))
FLAGS = ("--strict-reconfig-check=false", "--bcrypt-cost=4")
STEPS_OF_A_START = ("found etcd's data", "import", "listening for peers")
FAILURES = (OSError, ConnectionEnded, ReadTimeout, MalformedResponse)


class Writers:
    """Writes a new key in either API through any member, and records what is acknowledged."""

    def __init__(self, servers):
        self.servers = servers
        self.acknowledged = {"v2": {}, "v3": {}}
        self._numbers = itertools.count()

    def write(self, server, rng):
        key = f"{rng.choice(('', '_'))}k{next(self._numbers)}"
        value = "v" * rng.choice((1, 100, 100, 20_000))
        with contextlib.suppress(*FAILURES), Connection(server.port, timeout=0.5) as connection:
            if rng.random() < 0.5:
                response = v2.put(connection, key, value, ttl=rng.choice(("", 9000)))
                if response.status == 201:
                    self.acknowledged["v2"][key] = without_ttl(response.body)["node"]
            else:
                body = json.dumps({"key": v3.to_base64(key), "value": v3.to_base64(value)})
                response = connection.request("POST", "/v3/kv/put", None, body.encode())
                if response.status == 200:
                    revision = json.loads(response.body)["header"]["revision"]
                    self.acknowledged["v3"][v3.to_base64(key)] = (v3.to_base64(value), revision)

    @contextlib.contextmanager
    def running(self, rng):
        done = threading.Event()

        def keep_writing(own_rng):
            while not done.wait(0.002):
                self.write(own_rng.choice(self.servers), own_rng)

        with ThreadPoolExecutor() as pool:
            futures = [pool.submit(keep_writing, random.Random(rng.random())) for _ in range(3)]
            try:
                yield
            finally:
                done.set()
        for future in futures:
            future.result()

    def await_writes(self, count):
        target = len(self.acknowledged["v3"]) + count
        wait_until(lambda: len(self.acknowledged["v3"]) >= target, "etcd accepts writes")

    def assert_present(self, server):
        with server.connect() as connection:
            for key, node in self.acknowledged["v2"].items():
                assert (
                    without_ttl(connection.request("GET", f"/v2/keys/{key}").body)["node"] == node
                )
        everything = v3.post_v3(server, "kv/range", key="AA==", range_end="AA==")["kvs"]
        stored = {kv["key"]: (kv["value"], kv["mod_revision"]) for kv in everything}
        assert self.acknowledged["v3"].items() <= stored.items()


def replace_member(cluster, rng):
    """Outdates the --initial-cluster of the other members."""
    leader = cluster.leader()
    old = rng.choice([server for server in cluster.servers if server is not leader])
    remove_member(leader, id_of(leader, old.endpoint.name))
    cluster.servers.remove(old)
    old.close()
    endpoint = Endpoint("new")
    add_member(leader, endpoint)
    cluster.servers.append(joining_server(leader, endpoint, leader.extra_flags))
    cluster.servers[-1].start()


def start_under_kills(servers, rng):
    for server in rng.sample(servers, len(servers)):
        server.kind = "vard"
        server.spawn()
    for _ in range(rng.randrange(3)):
        watched = rng.choice(servers)
        wait_for_log(watched, rng.choice(STEPS_OF_A_START))
        time.sleep(rng.random() * 0.05)
        for server in rng.sample(servers, rng.randint(1, len(servers))):
            server.kill()
            server.spawn()
    assert_healthy(servers)


@pytest.mark.parametrize("seed", SEEDS)
def test_every_acknowledged_write_is_there(seed):
    rng = random.Random(seed)
    flags = [*FLAGS, f"--snapshot-count={rng.choice((40, 100_000))}"]
    with running_cluster("etcd", 3, flags) as cluster:
        servers = cluster.servers
        writers = Writers(servers)
        with writers.running(rng):
            writers.await_writes(20)
            if rng.random() < 0.4:
                replace_member(cluster, rng)
            for _ in range(rng.randrange(3)):
                victim = rng.choice((cluster.leader(), rng.choice(servers)))
                victim.kill()
                writers.await_writes(rng.randrange(30))
                victim.start()
            # The first lags. The last may be a leader, whose entries nobody else has.
            lagging, second, last = rng.sample(servers, 3)
            lagging.kill()
            writers.await_writes(rng.randrange(30))
            second.kill()
            writers.write(last, rng)
            last.kill()
        if rng.random() < 0.5:
            # The others go on in a later term, and replace those entries.
            lagging.spawn()
            second.start()
            with writers.running(rng):
                writers.await_writes(1)
                lagging.kill()
                second.kill()
        before = [checksums(server) for server in servers]
        for server in servers:
            (server.directory / "log").unlink()
        start_under_kills(servers, rng)
        for server in servers:
            writers.assert_present(server)
        assert [checksums(server) for server in servers] == before


def import_offline(cluster):
    version = subprocess.check_output(["etcd", "--version"], text=True).split()[2]
    for server in cluster.alive():
        server.kill()
    for server in cluster.servers:
        target = server.directory / "imported"
        run(
            *("import", *data_dirs(cluster.servers), "--into", target, "--etcd-version", version),
            *("--name", server.endpoint.name, "--initial-cluster", cluster.initial_cluster),
        )
        server.extra_flags = (*server.extra_flags, f"--data-dir={target}")
        server.spawn()


@pytest.mark.parametrize("seed", SEEDS)
def test_each_member_has_etcds_revisions_leases_alarms_and_accounts(seed):
    rng = random.Random(seed)
    with running_cluster("etcd", 3, [*FLAGS, STABLE_LEADER, "--snapshot-count=100"]) as cluster:
        leader = cluster.leader()
        with Rpc(leader) as rpc:
            history = History(rpc, rng)
            history.add_accounts()
            history.run(60, commits=True)
            rng.choice(cluster.followers()).kill()
            history.run(60, commits=True)
        # etcd's own members can differ, because followers skip the Ranges that make a Txn fail.
        states = {server: content_of(*download(server)) for server in cluster.alive()}
        for server in cluster.alive():
            server.kill()
        for server in cluster.servers:
            server.extra_flags = (*server.extra_flags, *KEEP_ALARMS)
            server.kind = "vard"
            server.spawn()
        outcomes = ("importing", "disagrees with")
        importer = wait_until(
            lambda: next((each for each in states if any(map(each.log().count, outcomes))), None)
        )
        if "disagrees with" in importer.log():
            first, second = states.values()
            assert first["rows"] != second["rows"]
            return
        wait_until(lambda: "imported etcd's data" in importer.log() or not importer.alive)
        if not importer.alive:
            # The log ends with a request that only some releases reject.
            assert "--etcd-version" in importer.log()
            import_offline(cluster)
        for server in cluster.servers:
            server.wait_ready()
            assert content_of(*download(server)) == states[importer]
