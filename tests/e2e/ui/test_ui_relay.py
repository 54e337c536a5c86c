"""Tests the web UI's endpoint on a peer port that clients can reach."""

import json
from contextlib import closing
from http.client import HTTPConnection

from tests.harness.servers.cluster import running_cluster
from tests.harness.timeouts import TIMEOUT_SECONDS


def post(url, path, body, headers=None):
    with closing(HTTPConnection(url.removeprefix("http://"), timeout=TIMEOUT_SECONDS)) as client:
        client.request("POST", path, json.dumps(body), headers or {})
        response = client.getresponse()
        return response.status, response.read()


def ids_of(endpoint):
    _, body = post(endpoint.client_url, "/v3/maintenance/status", {})
    header = json.loads(body)["header"]
    return {"cluster": int(header["cluster_id"]), "member": int(header["member_id"])}


def test_only_a_member_can_request_a_leadership_transfer():
    with running_cluster("vard", 2) as cluster:
        leader = cluster.leader().endpoint
        follower = cluster.followers()[0].endpoint
        for sender in (0, ids_of(leader)["member"], ids_of(follower)["member"]):
            query = {**ids_of(leader), "path": "/ui/leader", "sender": sender}
            assert post(leader.peer_url, "/vard/ui", query)[0] == 403

        query = {**ids_of(leader), "path": "/ui/status"}
        assert post(leader.peer_url, "/vard/ui", query)[0] == 200
        assert post(leader.peer_url, "/vard/ui", query, {"Origin": "http://a.test"})[0] == 403

        status, _ = post(follower.client_url, "/ui/leader", {"forward": True}, {"X-Vard-Ui": "1"})
        assert status == 200
