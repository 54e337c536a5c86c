"""A peer of a release before 0.13 takes no part in the cluster, and both sides are told why."""

import json
import threading
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from tests.harness.clients.v2 import value_of, write_with_retry
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import members
from tests.harness.servers.repairs import REJOIN, assert_healthy, wait_for_log, wipe
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.ci

ADVICE = "upgrade through 0.13, or stop all members and upgrade them together"


def exchange(server, method, path, body=None, headers=None):
    """Returns the status and the body of a response of the peer port."""
    with closing(HTTPConnection(urlsplit(server.endpoint.peer_url).netloc)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


def report_of(server):
    return json.loads(exchange(server, "POST", "/vard/rejoin", b"{}")[1])


def shake_hands(sender, receiver, headers):
    """Opens a control connection in the name of `sender`."""
    common = {
        "Connection": "Upgrade",
        "Upgrade": "vard-raft/1",
        "X-Etcd-Cluster-Id": report_of(receiver)["cluster_id"],
        "X-Raft-To": receiver.endpoint.member_id,
        "X-Server-From": sender.endpoint.member_id,
        "X-PeerURLs": sender.endpoint.peer_url,
    }
    return exchange(receiver, "GET", "/vard/raft", headers=common | headers)


@contextmanager
def imitating_0_12(server):
    """Stops a member, and responds at its peer URL with its last report, as 0.12 would.

    That release has the same handshake as 0.13, but no /vard/members/check.
    """
    report = report_of(server)
    del report["version"]
    server.kill()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            body = json.dumps(report).encode() if self.path == "/vard/rejoin" else b""
            self.send_response(200 if body else 404)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *arguments):
            pass

    url = urlsplit(server.endpoint.peer_url)
    with ThreadingHTTPServer((url.hostname, url.port), Handler) as imitation:
        thread = threading.Thread(target=imitation.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield
        finally:
            imitation.shutdown()
            thread.join()


@pytest.fixture
def cluster():
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        write_with_retry(cluster.leader(), "key", "kept")
        yield cluster


def test_a_peer_of_0_12_is_rejected_until_its_upgrade(cluster):
    first, _, old = cluster.servers
    before = members(first)
    headers = {"X-Vard-History": "{}", "X-Vard-Stream": "new"}
    with imitating_0_12(old):
        wait_until(lambda: shake_hands(old, first, headers)[0] != 101, "a rejection")
        for _ in range(10):
            status, reason = shake_hands(old, first, headers)
            assert status == 412
            assert ADVICE in reason
        write_with_retry(first, "meanwhile", "kept")
    # One line is about the peer's report, and one about its connections.
    assert first.log().count(ADVICE) == 2
    old.start()
    assert_healthy(cluster.servers)
    assert members(first) == before


def test_a_handshake_without_an_incarnation_is_rejected(cluster):
    first, _, old = cluster.servers
    status, reason = shake_hands(old, first, {})
    assert status == 412
    assert ADVICE in reason
    wait_for_log(first, ADVICE)


@pytest.mark.parametrize("start", ["restart", "without data", "forced"])
def test_a_member_among_old_ones_says_why_it_waits_and_founds_no_cluster(cluster, start):
    member, second, third = cluster.servers
    with imitating_0_12(second), imitating_0_12(third):
        if start == "without data":
            wipe(member)
        else:
            member.kill()
        if start == "forced":
            member.extra_flags = [REJOIN, "--force-new-cluster"]
        member.spawn()
        wait_for_log(member, ADVICE)
    second.spawn()
    third.spawn()
    assert_healthy(cluster.servers)
    assert value_of(member, "key") == "kept"
    assert "forcing a new cluster" not in member.log()
