"""A cluster of the last release with TLS and auth, and the steps of docs/guides/upgrade.md."""

import itertools
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from loadtest.releases import last_source
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.cluster import leader_name
from tests.harness.servers.ports import lease_port
from tests.harness.servers.secure import Authority, secure_peers
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http import client as v2
from vard_http._statemachine.mvcc.errors import NOT_FOUND, UNAVAILABLE
from vard_http.client import v3
from vard_http.client.v3 import accounts
from vard_http.client.v3.messages import rpc_call

LEASE_TTL_SECONDS = 600
ROUND_INTERVAL_SECONDS = 0.1
ROUNDS_PER_STEP = 3


class Application:
    """Uses both APIs, and records what was acknowledged. Each key is written only once."""

    def __init__(self, name, v2_client, v3_client):
        self.prefix = f"/{name}/"
        self.v2 = v2_client
        self.v3 = v3_client
        self.lease = v3_client.grant(LEASE_TTL_SECONDS)
        self.v2_keys = []
        self.v3_keys = []
        self.revoked_keys = []

    def run(self, stop):
        for number in itertools.count():
            if stop.wait(ROUND_INTERVAL_SECONDS):
                return
            try:
                with suppress(v2.ClusterUnavailable, v3.Conflict):
                    self._work(f"{self.prefix}{number}")
            except v3.Refused as error:
                if error.code != UNAVAILABLE:
                    raise

    def _work(self, key):
        self.v2.set(key, key)
        self.v2_keys.append(key)
        with self.v3.txn() as txn:
            if (last := txn.get(f"{self.prefix}last")) is not None:
                txn.delete(f"{last.text}/temporary")
            txn.put(f"{self.prefix}last", key)
            txn.put(f"{key}/temporary", key * 1000)
            txn.put(key, key, lease=self.lease)
        self.v3_keys.append(key)
        assert self.v3.keep_alive(self.lease) == LEASE_TTL_SECONDS
        lease = self.v3.grant(LEASE_TTL_SECONDS)
        self.v3.put(f"{key}/revoked", "", lease=lease)
        try:
            self.v3.revoke(lease)
        except v3.Refused as error:
            # The client repeats a revocation whose response was lost.
            if error.code != NOT_FOUND:
                raise
        self.revoked_keys.append(f"{key}/revoked")

    def assert_nothing_lost(self, v2_client, v3_client):
        nodes = v2_client.get(self.prefix, quorum=True).node.nodes
        assert {node.key for node in nodes if node.value == node.key} >= {*self.v2_keys}
        stored = {kv.name: (kv.text, kv.lease) for kv in v3_client.range(self.prefix)}
        assert stored.items() >= {key: (key, self.lease) for key in self.v3_keys}.items()
        assert stored.keys().isdisjoint(self.revoked_keys)


@contextmanager
def running(applications):
    """Yields a function that waits until each application has made progress."""
    stop = threading.Event()

    def wait_for_round(application, future):
        done = len(application.revoked_keys)
        wait_until(lambda: future.done() or len(application.revoked_keys) > done, "a round ends")

    def wait():
        for application, future in futures.items():
            for _ in range(ROUNDS_PER_STEP):
                wait_for_round(application, future)

    with ThreadPoolExecutor(len(applications)) as pool:
        futures = {each: pool.submit(each.run, stop) for each in applications}
        try:
            yield wait
        finally:
            stop.set()
    for future in futures.values():
        future.result()


def start_members(stack, authority, source, extra_flags):
    """Returns the members by TLS URL, the leader last. Only the harness uses their plain ports."""
    pair = authority.issue("member")
    flags = [STABLE_LEADER, "--bcrypt-cost=4", "--snapshot-count=100", "--client-cert-auth"]
    flags += [*authority.peer_flags(pair), *authority.client_flags(pair), *extra_flags]
    members = {}
    for server in stack.enter_context(secure_peers([flags] * 3)):
        port = lease_port()
        stack.callback(port.release)
        url = f"https://127.0.0.1:{port.port}"
        server.extra_flags += (
            f"--trusted-ca-file={authority.ca_file}",
            f"--listen-client-urls={server.endpoint.client_url},{url}",
            f"--advertise-client-urls={url}",
        )
        server.source = source
        server.spawn()
        members[url] = server
    for server in members.values():
        server.wait_ready(fresh=True)
    leader = leader_name(server)
    return dict(sorted(members.items(), key=lambda item: item[1].endpoint.name == leader))


def enable_auth(v2_client, v3_client):
    v2_client.add_user("root", "pw", ["root"])
    v3_client.call(accounts.add_user("root", "pw"))
    v3_client.call(accounts.grant_role("root", "root"))
    v3_client.call(accounts.enable_auth())
    v2_client.enable_auth()
    v2_client.revoke_permissions("guest", read=["/*"], write=["/*"])


def hash_kv(client, revision):
    client.get("/step")  # The member catches up first.
    response = client.call(rpc_call("maintenance/hashkv", {"revision": revision}))
    return response["hash"], response["compact_revision"]


class OldCluster:
    """Three members of the last release, which run until `stack` is closed."""

    def __init__(self, stack, directory, flags=()):
        self._stack = stack
        self.release = last_source()
        self.authority = Authority(directory)
        self.members = start_members(stack, self.authority, self.release, flags)
        self.urls = list(self.members)
        # The JSON gateway rejects a certificate with a common name.
        certificate = self.authority.ca.issue_cert("client.test")
        self.pem = str(directory / "client.pem")
        certificate.private_key_and_cert_chain_pem.write_to_path(self.pem)
        self._login = [
            "--user=root:pw",
            f"--ca-file={self.authority.ca_file}",
            f"--cert-file={self.pem}",
            f"--key-file={self.pem}",
        ]

    def connect(self, *urls):
        """Returns a v2 and a v3 client of `urls`, or of all members."""
        tls = v2.Tls(ca=self.authority.ca_file, cert=self.pem, key=self.pem)
        options = {"username": "root", "password": "pw", "tls": tls, "timeout": TIMEOUT_SECONDS}
        clients = (api.Client(urls or self.urls, **options) for api in (v2, v3))
        return [self._stack.enter_context(client) for client in clients]

    def vardctl(self, *arguments):
        endpoints = f"--endpoints={','.join(self.urls)}"
        result = run_with_environment([endpoints, *self._login, *arguments], {})
        print(result.out, result.err)
        return result

    def wait_until_healthy(self):
        wait_until(lambda: "\n0 failed" in self.vardctl("check").out, "the check has no failure")

    def run_old(self, *arguments):
        """Runs the old version's `vard-http`."""
        subprocess.run(
            [sys.executable, "-m", "vard_http", *arguments], cwd=self.release, check=True
        )

    def back_up(self, path):
        self.run_old("backup", f"--endpoint={self.urls[0]}", *self._login, path)

    def upgrade(self, server):
        self._restart(server, None)

    def roll_back(self, server):
        self._restart(server, self.release)

    def _restart(self, server, source):
        if server.alive:
            server.terminate()
        server.source = source
        server.start()
        self.wait_until_healthy()

    def assert_no_traceback(self):
        for server in self.members.values():
            assert "Traceback" not in server.log(), server.log()


class Workload:
    """An application for each member, and a watch of all keys that must miss no revision."""

    def __init__(self, stack, cluster):
        urls = cluster.urls
        enable_auth(*cluster.connect(urls[-1]))
        self._bound = [cluster.connect(url) for url in urls]
        self.applications = [
            Application(n, *cluster.connect(*urls[n:], *urls[:n])) for n in range(len(urls))
        ]
        _, self.client = cluster.connect()
        self._first = self.client.put("/step", "")
        self._watch = stack.enter_context(self.client.watch("/", prefix=True, revision=self._first))
        self._events = [next(self._watch)]

    def keys_at(self, revision):
        """Returns the keys of a revision according to the watch."""
        while self._events[-1].kv.revision < revision:
            self._events.append(next(self._watch))
        last = {event.kv.name: event for event in self._events if event.kv.revision <= revision}
        return {event.kv for event in last.values() if not event.deleted}

    def compare_and_compact(self):
        revision = self.client.put("/step", "")
        assert self.keys_at(revision) == {*self.client.range("/", revision=revision)}
        assert len({hash_kv(each, revision) for _, each in self._bound}) == 1
        self.client.compact(revision - 3)
        assert len({hash_kv(each, revision) for _, each in self._bound}) == 1

    def assert_nothing_lost(self):
        self.compare_and_compact()
        for application, clients in itertools.product(self.applications, self._bound):
            application.assert_nothing_lost(*clients)
        revisions = [each for each, _ in itertools.groupby(e.kv.revision for e in self._events)]
        assert revisions == [*range(self._first, revisions[-1] + 1)]
        assert not self.client.alarms()
