"""Checks which behaviours each value of --claim-version selects (3.5-3.7 contract 5 and 6).

The golden files cover all of 3.4 and 3.7. These tests fix the version at which each one changes.
"""

import json
from collections.abc import Iterator
from contextlib import closing

import h2.connection
import h2.events
import pytest

from tests.harness.clients.v2 import get, metric_samples
from tests.harness.clients.v3 import enable_auth, log_in, post_v3, put
from tests.harness.clients.v3_messages import Client
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module", params=[4, 5, 6])
def minor(request: pytest.FixtureRequest) -> int:
    return request.param


@pytest.fixture(scope="module")
def server(minor: int) -> Iterator[Server]:
    with start_server("vard", [f"--claim-version=3.{minor}.24"]) as server:
        yield server


def post(server: Server, path: str, body: bytes, method: str = "POST"):
    with server.connect() as connection:
        return connection.request(method, f"/v3/{path}", None, body)


def test_the_versions_follow_the_claim(server: Server, minor: int) -> None:
    expected = {"etcdserver": f"3.{minor}.24", "etcdcluster": f"3.{minor}.0"}
    expected |= {"storage": "3.6.0"} if minor == 6 else {}
    assert json.loads(get(server, "/version").body) == expected
    label = frozenset({("cluster_version", f"3.{minor}")})
    assert metric_samples(server)["etcd_cluster_version", label] == 1


def test_responses_gain_their_fields(server: Server, minor: int) -> None:
    assert ("reason" in json.loads(get(server, "/health").body)) == (minor >= 5)
    assert ("header" in post_v3(server, "maintenance/alarm")) == (minor >= 5)
    assert ("hash_revision" in post_v3(server, "maintenance/hashkv")) == (minor >= 6)
    quota = post_v3(server, "maintenance/status").get("dbSizeQuota")
    assert quota == ("2147483648" if minor >= 6 else None)


@pytest.mark.parametrize("method", ["Watch/Watch", "Lease/LeaseKeepAlive"])
def test_the_code_of_a_deadline_changes(server: Server, minor: int, method: str) -> None:
    """A gRPC library would report its own deadline, so this client has none."""
    http2 = h2.connection.H2Connection()
    http2.initiate_connection()
    target = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}"}
    fields = {":authority": "localhost", "content-type": "application/grpc", "grpc-timeout": "1m"}
    http2.send_headers(1, list((target | fields).items()))
    received = {}
    with server.connect() as connection:
        while b"grpc-status" not in received:
            connection.send(http2.data_to_send())
            for event in http2.receive_data(connection.receive(TIMEOUT_SECONDS)):
                if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                    received |= dict(event.headers)
    assert received[b"grpc-status"] == (b"4" if minor >= 5 else b"2")


def test_the_deadline_of_a_json_watch_has_code_4_under_every_claim(
    server: Server, minor: int
) -> None:
    create = b'{"create_request":{"key":"YQ=="}}'
    with server.connect() as connection:
        response = connection.request("POST", "/v3/watch", {"Grpc-Timeout": "50m"}, create)
    error = json.loads(response.body.splitlines()[-1])["error"]
    assert error["code" if minor >= 6 else "grpc_code"] == 4
    assert error["message"] == "context deadline exceeded"


def test_validation_changes(server: Server, minor: int) -> None:
    post_v3(server, "auth/role/add", name="empty")
    assert ("error" in post_v3(server, "auth/role/grant", name="empty", perm={})) == (minor >= 5)
    assert ("error" in post_v3(server, "kv/range", key="YQ==", token="stale.1")) == (minor < 5)
    nested = {"request_txn": {"failure": [{"request_range": {"key": "YQ==", "sort_order": 9}}]}}
    assert ("error" in post_v3(server, "kv/txn", success=[nested])) == (minor >= 6)
    assert ("error" in post_v3(server, "kv/range", key="YQ")) == (minor < 6)


def test_the_compacted_revision_has_the_hash_that_it_had_before(server: Server, minor: int) -> None:
    put(server, "k", "old")
    revision = put(server, "k", "new")
    before = post_v3(server, "maintenance/hashkv")
    post_v3(server, "kv/compaction", revision=0)
    assert post_v3(server, "maintenance/hashkv")["hash"] == before["hash"]
    post_v3(server, "kv/compaction", revision=revision, physical=True)
    after = post_v3(server, "maintenance/hashkv", revision=revision)
    if minor < 5:
        assert after["code"] == 11
    else:
        assert (after["hash"], after.get("compact_revision")) == (before["hash"], None)
    assert post_v3(server, "maintenance/hashkv", revision=revision - 1)["code"] == 11


def test_json_errors_have_the_form_of_the_version(server: Server, minor: int) -> None:
    post_v3(server, "lease/grant", ID=5, TTL=600)
    response = post(server, "lease/grant", b'{"ID":5,"TTL":600}')
    form = response.status, list(json.loads(response.body)), bool(response.head.get("Trailer"))
    assert (
        form
        == {
            4: (412, ["error", "message", "code"], True),
            5: (400, ["error", "code", "message"], False),
            6: (400, ["code", "message"], False),
        }[minor]
    )
    assert post(server, "kv/range", b"", "PUT").status == (501 if minor >= 6 else 405)


def test_new_rpcs_and_bearer_tokens_need_no_claim(server: Server, minor: int) -> None:
    enable_auth(server)
    token = f"Bearer {log_in(server, 'root')}"
    try:
        assert post_v3(server, "auth/status")["enabled"]
        assert post_v3(server, "maintenance/hashkv")["code"] == (3 if minor >= 6 else 2)
        cancel = post_v3(server, "maintenance/downgrade", token=token, action="CANCEL")
        assert (cancel["code"], cancel["error"]) == (9, "etcdserver: no inflight downgrade job")
        with closing(Client(server)) as client:
            assert client.grpc({"method": "grpc.health.v1.Health/List", "message": {}})["code"] == 0
    finally:
        assert "error" not in post_v3(server, "auth/disable", token=token)
