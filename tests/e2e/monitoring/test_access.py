"""Checks that reports reach nobody without a current permission."""

import asyncio
import http.client
import json
from contextlib import closing
from urllib.parse import urlsplit

import pytest

from tests.harness.clients.reports import b64, enable_v3_auth, report, send, unb64, v3_client
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._monitoring.reports import endpoints
from vard_http.client.v3 import accounts
from vard_http.embed import Cluster, Server

pytestmark = pytest.mark.smoke

KEY_QUERIES = {"usage": {}, "search": {"text": "k"}, "describe": {"keys": [b64("/ann/k")]}}


def peer_request(url, method, path, body=None):
    """Returns the status, the headers and the body of a response from a peer port."""
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_SECONDS)
    with closing(connection):
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.headers, response.read()


def test_the_peer_port_serves_reports_only_to_members():
    with Cluster(bcrypt_cost=4, warning_unary_request_duration="1ns") as cluster:
        enable_v3_auth(cluster[0])
        with v3_client(cluster[0], "ann") as client:
            client.put("/ann/k", "1")
        slow = report(cluster[0], "slow", user="root")
        assert [member["error"] for member in slow["members"]] == [None] * 3
        with v3_client(cluster[1], "ann") as client:
            client.put("/ann/other", "1")
        keys = {unb64(each["key"]) for each in report(cluster[1], "slow", user="ann")["requests"]}
        assert keys == {"/ann/k", "/ann/other"}

        # A client can learn all the IDs that a query needs.
        listed = json.loads(send(cluster[0], "GET", "/vard/members")[1])["members"]
        urls = {int(member["id"], 16): member["peerURLs"][0] for member in listed}
        for member, url in urls.items():
            cluster_id = peer_request(url, "GET", "/members")[1]["X-Etcd-Cluster-Id"]
            query = {"cluster": int(cluster_id, 16), "member": member, "limit": 10, "seconds": 60}
            query |= {"topic": "slow", "v2": {"level": "all"}, "v3": {"level": "all"}}
            for origin in ({}, *({"source": source, "nonce": "0" * 32} for source in (1, *urls))):
                body = json.dumps(query | origin)
                status, _, text = peer_request(url, "POST", "/vard/insight", body)
                assert (status, text) == (403, b"no member has confirmed this query\n")


def test_a_jwt_from_before_a_password_change_reads_no_keys(tmp_path):
    key = tmp_path / "key"
    key.write_text("k" * 32)
    with Server(bcrypt_cost=4, auth_token=f"jwt,sign-method=HS256,priv-key={key}") as server:
        enable_v3_auth(server)
        login = json.dumps({"name": "ann", "password": "ann"})
        token = json.loads(send(server, "POST", "/v3/auth/authenticate", login)[1])["token"]
        headers = {"Authorization": f"Bearer {token}"}

        def statuses():
            return {
                send(server, "POST", f"/vard/{name}", json.dumps(query), headers=headers)[0]
                for name, query in KEY_QUERIES.items()
            }

        assert statuses() == {200}
        with v3_client(server, "root") as client:
            client.call(accounts.change_password("ann", "new"))
        assert statuses() == {401}


@pytest.mark.parametrize("name", KEY_QUERIES)
def test_a_permission_that_is_revoked_during_a_scan_fails_the_report(name, monkeypatch):
    scan = endpoints.scan
    with Server(bcrypt_cost=4) as server, v3_client(server, "root") as root:
        enable_v3_auth(server)

        async def revoke_and_scan(replica, slices):
            await asyncio.to_thread(root.call, accounts.revoke_role("ann", "ann"))
            await asyncio.to_thread(root.put, "/ann/k", "written after the revocation")
            async for part in scan(replica, slices):
                yield part

        monkeypatch.setattr(endpoints, "scan", revoke_and_scan)
        query = json.dumps(KEY_QUERIES[name])
        status, body = send(server, "POST", f"/vard/{name}", query, user="ann")
    assert (status, json.loads(body)["message"]) == (503, "The permissions have changed: try again")
