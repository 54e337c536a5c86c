"""The probes of members that lack a quorum or are learners, and their metrics."""

import json
import re

import pytest

from tests.harness.clients.reports import send
from tests.harness.clients.v2 import CONNECTION_ERRORS, get, metric_samples
from tests.harness.clients.v3 import post_v3
from tests.harness.clients.wire import Connection, request_bytes
from tests.harness.servers.membership import NO_RECONFIG_CHECK, dynamic_cluster, joining_server
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.waiting import wait_until
from vard_http.embed import Server

FLAGS = [NO_RECONFIG_CHECK, "--claim-version=3.6.5", "--max-learners=2"]


@pytest.mark.smoke
def test_a_learner_and_a_member_without_a_quorum_are_live_but_not_ready() -> None:
    metrics_port = lease_port()
    learners = [Endpoint(f"n{number}") for number in (2, 3, 4)]

    def probe(path: str) -> tuple[int, str]:
        with Connection(metrics_port.port) as connection:
            response = connection.request("GET", path)
        return response.status, response.body.decode()

    with dynamic_cluster() as cluster:
        first = cluster.bootstrap(FLAGS)
        added, _, one_too_many = (
            post_v3(first, "cluster/member/add", peerURLs=[each.peer_url], isLearner=True)
            for each in learners
        )
        assert one_too_many["error"] == "etcdserver: too many learner members in cluster"
        surplus = post_v3(first, "cluster/member/list")["members"]
        for member in surplus:
            if member["peerURLs"] == [learners[1].peer_url]:
                post_v3(first, "cluster/member/remove", ID=member["ID"])

        metrics_flag = f"--listen-metrics-urls=http://127.0.0.1:{metrics_port.port}"
        second = cluster.start(joining_server(first, learners[0], [*FLAGS, metrics_flag]))
        assert probe("/livez") == (200, "ok\n")
        status, report = probe("/readyz")
        assert status == 503
        assert "[+]data_corruption ok\n" in report
        assert report.endswith("[-]non_learner failed: not supported for learner\n\n")
        assert post_v3(second, "kv/range", key="YQ==")["code"] == 9
        assert post_v3(second, "lease/keepalive", ID=1)["error"]["code"] == 9

        wait_until(
            lambda: (
                "error" not in post_v3(first, "cluster/member/promote", ID=added["member"]["ID"])
            ),
            "the learner is promoted",
        )
        wait_until(lambda: probe("/readyz") == (200, "ok\n"), "the new voter is ready")

        first.kill()
        no_leader = {"health": "false", "reason": "RAFT NO LEADER"}
        wait_until(lambda: json.loads(probe("/health")[1]) == no_leader, "the leader is gone")
        assert probe("/readyz/linearizable_read") == (
            503,
            "[-]linearizable_read failed: etcdserver: no leader\n\n",
        )
        for path in ("/livez", "/health?serializable=true", "/readyz?exclude=linearizable_read"):
            assert probe(path)[0] == get(second, path).status == 200

        samples = metric_samples(second)
        check = {("type", "readyz"), ("name", "linearizable_read")}
        assert samples["etcd_server_healthcheck", frozenset(check)] == 0
        assert (
            samples["etcd_server_healthchecks_total", frozenset({*check, ("status", "error")})] > 0
        )
    for owner in (metrics_port, *learners[1:]):
        owner.release()


def test_the_client_port_answers_probes_while_its_requests_wait() -> None:
    with stable_cluster() as cluster:
        first, second, _ = cluster.servers
        for server in cluster.servers:
            server.kill()
        first.spawn()

        def status_of(path):
            try:
                with Connection(first.port) as connection:
                    return connection.request("GET", path).status
            except CONNECTION_ERRORS:
                return None

        wait_until(lambda: status_of("/livez") == 200, "the member is live")
        with Connection(first.port) as waiting:
            waiting.send(request_bytes("PUT", "/v2/keys/early", {}, b""))
            assert status_of("/readyz") == 503
            second.spawn()
            assert waiting.read("PUT").status == 201


@pytest.mark.ci
@pytest.mark.parametrize(("alarm", "readiness"), [("NOSPACE", 200), ("CORRUPT", 503)])
def test_any_alarm_fails_health_but_only_corrupt_fails_readiness(alarm, readiness) -> None:
    with Server() as server:
        status, report = send(server, "GET", "/readyz?verbose")
        checks = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"]
        assert (status, re.findall(r"\[\+\](\w+) ok", report.decode())) == (200, checks)
        raised = {"action": "ACTIVATE", "alarm": alarm, "memberID": 1}
        assert send(server, "POST", "/v3/maintenance/alarm", json.dumps(raised))[0] == 200
        expected = {
            "/livez": 200,
            "/readyz": readiness,
            "/readyz?exclude=data_corruption": 200,
            "/health": 503,
            f"/health?exclude={alarm}": 200,
        }
        assert {path: send(server, "GET", path)[0] for path in expected} == expected
