"""A peer of a release before 0.14 takes no part in the cluster, and both sides are told why."""

import json
import threading
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import value_of, wait_converged, write_with_retry
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import members
from tests.harness.servers.repairs import REJOIN, assert_healthy, force, wait_for_log, wipe
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.ci

ADVICE = "upgrade through 0.14, or stop all members and upgrade them together"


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


class OldPeerPort(BaseHTTPRequestHandler):
    """Responds like 0.13, whose report has no version. Without a report, it is like 0.7."""

    report = None

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        has_route = self.report is not None and self.path == "/vard/rejoin"
        body = json.dumps(self.report).encode() if has_route else b""
        self.send_response(200 if has_route else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.report is not None:
            self.send_error(503)  # The imitation does not speak Raft.
            return
        self.send_response(101)
        self.send_header("Upgrade", "vard-raft/1")
        self.end_headers()

    def log_message(self, *arguments):
        pass


@contextmanager
def imitating(server, report):
    """Stops a member, and responds at its peer URL in its place."""
    server.kill()
    url = urlsplit(server.endpoint.peer_url)
    handler = type("Handler", (OldPeerPort,), {"report": report})
    with ThreadingHTTPServer((url.hostname, url.port), handler) as imitation:
        thread = threading.Thread(target=imitation.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield
        finally:
            imitation.shutdown()
            thread.join()


def imitating_0_13(server):
    report = report_of(server)
    del report["version"]
    return imitating(server, report)


@pytest.fixture
def cluster():
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        write_with_retry(cluster.leader(), "key", "kept")
        wait_converged(cluster.servers)
        yield cluster


def test_a_peer_of_0_13_is_rejected_until_its_upgrade(cluster):
    first, _, old = cluster.servers
    before = members(first)
    headers = {"X-Vard-History": "{}", "X-Vard-Stream": "new"}
    with imitating_0_13(old):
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


def test_an_upgraded_peer_is_admitted_although_it_has_got_another_url_meanwhile(cluster):
    first, second, old = cluster.servers
    # A member is known by its first URL, and "localhost" sorts after the address.
    urls = [old.endpoint.peer_url, old.endpoint.peer_url.replace("127.0.0.1", "localhost")]
    member = int(old.endpoint.member_id, 16)
    v3.post_v3(first, "cluster/member/update", ID=member, peerURLs=urls[1:])
    wait_converged(cluster.servers)
    with imitating_0_13(old):
        for server in first, second:
            server.kill()
            server.spawn()
            wait_for_log(server, ADVICE)
        second.wait_ready()
        first.wait_ready()
        v3.post_v3(first, "cluster/member/update", ID=member, peerURLs=urls)
    old.start()
    assert_healthy(cluster.servers)


def test_a_peer_of_0_7_is_rejected_in_both_directions(cluster):
    first, _, old = cluster.servers
    with imitating(old, None):
        wait_for_log(first, ADVICE)
        status, reason = shake_hands(old, first, {})
    assert status == 412
    assert ADVICE in reason


@pytest.mark.parametrize("start", ["restart", "without data", "forced"])
def test_a_member_among_old_ones_says_why_it_waits_and_founds_no_cluster(cluster, start):
    member, second, third = cluster.servers
    with imitating_0_13(second), imitating_0_13(third):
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


def test_a_member_is_forced_once_the_old_ones_are_stopped(cluster):
    member, second, third = cluster.servers
    with imitating_0_13(second), imitating_0_13(third):
        member.kill()
        member.extra_flags = ["--force-new-cluster"]
        member.spawn()
        wait_for_log(member, "ignoring --force-new-cluster")
        wait_for_log(member, "listening for peers", 2)
    member.kill()
    member.extra_flags = []
    member.spawn()
    wait_for_log(member, "listening for peers", 3)
    force(member)
    assert_healthy([member])
