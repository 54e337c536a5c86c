"""Tests of a member that can connect to its peers, while nothing listens at its own peer URL."""

import contextlib
import subprocess
import sys

from tests.harness.clients.v3 import get, post_v3, put
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.secure import Authority, secure_peers
from tests.harness.waiting import wait_until


@contextlib.contextmanager
def joining_behind_nat(flags):
    """Yields a running member, a learner that has just been spawned, and the learner's URL."""
    with secure_peers([flags]) as (first,):
        first.start()
        put(first, "large", "v" * 1_000_000)
        endpoint = Endpoint("hidden")
        first_url, url = (e.peer_url.replace("http:", "https:") for e in (first.endpoint, endpoint))
        post_v3(first, "cluster/member/add", peerURLs=[url], isLearner=True)
        urls = [f"--initial-advertise-peer-urls={url}", "--listen-peer-urls=https://127.0.0.1:0"]
        with Server(
            "vard",
            endpoint,
            initial_cluster=f"n1={first_url},hidden={url}",
            initial_cluster_state="existing",
            extra_flags=[*flags, *urls],
        ) as hidden:
            hidden.spawn()
            yield first, hidden, url


def test_with_peer_certificates_it_joins_leads_and_restarts(tmp_path):
    authority = Authority(tmp_path)
    with joining_behind_nat(authority.peer_flags(authority.issue("peer"))) as (first, hidden, _):
        hidden.wait_ready()
        id = post_v3(hidden, "maintenance/status")["header"]["member_id"]
        wait_until(
            lambda: "error" not in post_v3(first, "cluster/member/promote", ID=id), "promoted"
        )
        assert get(hidden, "large", serializable=True) == "v" * 1_000_000

        def leads():
            post_v3(first, "maintenance/transfer-leadership", targetID=id)
            return post_v3(first, "maintenance/status").get("leader") == id

        wait_until(leads, "the member behind NAT leads")
        lease = post_v3(first, "lease/grant", TTL=600)["ID"]
        assert post_v3(first, "lease/keepalive", ID=lease)["result"]["TTL"] == "600"
        hidden.restart()
        put(hidden, "after", "restart")


def test_without_verified_certificates_both_logs_and_the_check_name_the_url():
    with joining_behind_nat(["--peer-auto-tls"]) as (first, hidden, url):

        def reports(server):
            lines = server.log().splitlines()
            return any("cannot reach" in line and url in line for line in lines)

        wait_until(lambda: reports(first) and reports(hidden), "both report it")
        command = [
            sys.executable,
            "-m",
            "vard_http._vardctl",
            "--endpoints",
            first.endpoint.client_url,
        ]
        check = subprocess.run([*command, "check"], capture_output=True, text=True)
        assert f"at {url}, although" in " ".join(check.stdout.split())
        assert "ready to serve" not in hidden.log()
