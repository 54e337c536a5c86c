"""The checks that every call from member to member gets."""

import json

import pytest

from tests.harness.clients.v2 import peer_port
from tests.harness.clients.wire import Connection
from tests.harness.servers.processes import start_server

METHODS = ("hash", "insight", "insight/confirm", "leases", "rejoin", "standby", "ui")


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as started:
        yield started


def post(server, method, headers, body):
    with Connection(peer_port(server)) as connection:
        return connection.request("POST", f"/vard/{method}", headers, json.dumps(body).encode())


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("header", ["X-Etcd-Cluster-Id", "X-Vard-History-Id", "X-Raft-To"])
def test_a_call_for_another_addressee_is_not_served(server, method, header):
    own = {"X-Raft-To": server.endpoint.member_id}
    assert post(server, method, own, "invalid").status in (400, 403)
    assert post(server, method, own | {header: "1"}, "invalid").status == 421


@pytest.mark.ci
@pytest.mark.parametrize("nonce", ["", "0" * 32])
def test_an_action_needs_a_member_that_confirms_it(server, nonce):
    me = int(server.endpoint.member_id, 16)
    cluster = int(json.loads(post(server, "rejoin", {}, {}).body)["cluster_id"], 16)
    call = {"cluster": cluster, "member": me, "sender": me, "nonce": nonce}
    assert post(server, "standby", {}, call | {"query": {"action": "force"}}).status == 403
    assert post(server, "ui", {}, call | {"path": "/ui/leader"}).status == 403
