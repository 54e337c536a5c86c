"""Follows docs/upgrade.md from the last release, with mutual TLS and auth, under load."""

import itertools
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import pytest

from tests.cluster.client import wait_until
from tests.cluster.clusters import STABLE_LEADER
from tests.cluster.secure import Authority, secure_peers
from tests.ctl.in_process import run_with_environment
from tests.harness.cluster import leader_name
from tests.harness.ports import lease_port
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.releases import VERSIONS, unpack
from vard_http import client as v2
from vard_http.client import v3
from vard_http.client.v3 import accounts
from vard_http.client.v3.messages import rpc_call
from vard_http.statemachine.mvcc.errors import NOT_FOUND, UNAVAILABLE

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


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def start_members(stack, authority, source):
    """Returns the members by TLS URL, the leader last. Only the harness uses their plain ports."""
    pair = authority.issue("member")
    flags = [STABLE_LEADER, "--bcrypt-cost=4", "--snapshot-count=100", "--client-cert-auth"]
    flags += [*authority.peer_flags(pair), *authority.client_flags(pair)]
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


def test_a_rolling_upgrade_with_tls_and_auth_loses_nothing(stack, tmp_path):
    release = unpack(VERSIONS[-1], tmp_path)
    authority = Authority(tmp_path)
    members = start_members(stack, authority, release)
    urls = list(members)
    # The JSON gateway rejects a certificate with a common name.
    pem = str(tmp_path / "client.pem")
    authority.ca.issue_cert("client.test").private_key_and_cert_chain_pem.write_to_path(pem)
    tls = v2.Tls(ca=authority.ca_file, cert=pem, key=pem)
    flags = [f"--ca-file={authority.ca_file}", f"--cert-file={pem}", f"--key-file={pem}"]

    def connect(*endpoints):
        options = {"username": "root", "password": "pw", "tls": tls, "timeout": TIMEOUT_SECONDS}
        return [stack.enter_context(api.Client(endpoints, **options)) for api in (v2, v3)]

    def passes_check():
        arguments = [f"--endpoints={','.join(urls)}", "--user=root:pw", *flags, "check"]
        result = run_with_environment(arguments, {})
        print(result.out, result.err)
        return "\n0 failed" in result.out

    enable_auth(*connect(urls[-1]))
    bound = [connect(url) for url in urls]
    applications = [Application(n, *connect(*urls[n:], *urls[:n])) for n in range(len(urls))]
    _, client = connect(*urls)
    first = client.put("/step", "")
    watch = stack.enter_context(client.watch("/", prefix=True, revision=first))
    events = [next(watch)]

    def compare_and_compact():
        revision = client.put("/step", "")
        while events[-1].kv.revision < revision:
            events.append(next(watch))
        assert len({hash_kv(each, revision) for _, each in bound}) == 1
        client.compact(revision - 3)
        assert len({hash_kv(each, revision) for _, each in bound}) == 1

    with running(applications) as wait_for_progress:
        backup = ["backup", f"--endpoint={urls[0]}", "--user=root:pw", *flags, "old.backup"]
        subprocess.run([sys.executable, "-m", "vard_http", *backup], cwd=release, check=True)
        for server in members.values():
            wait_for_progress()
            compare_and_compact()
            server.terminate()
            server.source = None
            server.start()
            wait_until(passes_check, "vardctl check reports no failure")
        wait_for_progress()
    compare_and_compact()

    for application, clients in itertools.product(applications, bound):
        application.assert_nothing_lost(*clients)
    revisions = [revision for revision, _ in itertools.groupby(e.kv.revision for e in events)]
    assert revisions == [*range(first, revisions[-1] + 1)]
    last_events = {event.kv.name: event for event in events}.values()
    assert {event.kv for event in last_events if not event.deleted} == {*client.range("/")}
    assert not client.alarms()
    assert not [server.log() for server in members.values() if "Traceback" in server.log()]
