"""Checks that each flag of the v3 API has its effect on a running member.

--experimental-watch-progress-notify-interval is covered by the v3 golden records in
tests/e2e/conformance.
"""

import pytest

from tests.harness.clients.v2 import get
from tests.harness.clients.v3 import enable_auth, log_in, post_v3, put, to_base64
from tests.harness.servers.processes import start_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until
from vard_http._listener.http2 import PREFACE
from vard_http._listener.http2_frames import GOAWAY, PING, frame

KEY = to_base64("k")


def test_a_transaction_has_no_more_operations_than_max_txn_ops() -> None:
    operation = {"request_range": {"key": KEY}}
    with start_server("vard", ["--max-txn-ops=2"]) as server:
        assert post_v3(server, "kv/txn", success=[operation] * 2)["succeeded"]
        assert "too many operations" in post_v3(server, "kv/txn", success=[operation] * 3)["error"]


def test_a_login_beyond_max_tokens_per_user_invalidates_the_oldest_token() -> None:
    with start_server("vard", ["--max-tokens-per-user=2", "--bcrypt-cost=4"]) as server:
        enable_auth(server)
        tokens = [log_in(server, "root") for _ in range(3)]
        responses = [post_v3(server, "kv/range", token=token, key=KEY) for token in tokens]
        assert ["error" in response for response in responses] == [True, False, False]


def test_a_read_needs_no_more_than_max_read_memory_bytes() -> None:
    puts = [{"request_put": {"key": to_base64(f"k{number}")}} for number in range(128)]
    read = {"request_range": {"key": KEY, "range_end": to_base64("l"), "keys_only": True}}
    with start_server("vard", ["--max-read-memory-bytes=1500000"]) as server:
        post_v3(server, "kv/txn", success=puts)
        assert post_v3(server, "kv/txn", success=[read] * 64)["succeeded"]
        assert "too many requests" in post_v3(server, "kv/txn", success=[read] * 128)["error"]


def test_without_the_gateway_there_is_nothing_below_v3() -> None:
    with (
        start_server("vard", ["--enable-grpc-gateway=false"]) as server,
        server.connect() as connection,
    ):
        assert connection.request("POST", "/v3/kv/range", None, b"{}").status == 404


@pytest.mark.ci
def test_the_claimed_version_is_reported() -> None:
    with start_server("vard", ["--claim-version=3.5.13"]) as server:
        assert post_v3(server, "maintenance/status")["version"] == "3.5.13"
        assert b'"etcdserver":"3.5.13"' in get(server, "/version").body


@pytest.mark.ci
def test_a_write_beyond_the_quota_raises_an_alarm_that_lasts_until_disarmed() -> None:
    with start_server("vard", ["--quota-backend-bytes=100000", "--quota-mode=alarm"]) as server:
        put(server, "k", "v" * 60_000)
        assert post_v3(server, "maintenance/alarm") == {}
        rejected = post_v3(server, "kv/put", key=to_base64("l"), value=to_base64("v" * 60_000))
        assert rejected["error"] == "etcdserver: mvcc: database space exceeded"
        (alarm,) = post_v3(server, "maintenance/alarm")["alarms"]
        assert alarm["alarm"] == "NOSPACE"
        header = post_v3(server, "kv/deleterange", key=KEY)["header"]
        assert header["member_id"] == alarm["memberID"]
        post_v3(server, "kv/compaction", revision=header["revision"])
        with server.connect() as connection:
            assert connection.request("GET", "/health").status == 503
        assert post_v3(server, "kv/put", key=to_base64("l"))["error"] == rejected["error"]
        post_v3(server, "maintenance/alarm", action="DEACTIVATE", **alarm)
        assert "error" not in post_v3(server, "kv/put", key=to_base64("l"))


def test_a_follower_that_exceeds_its_own_quota_stops_writes_on_all_members() -> None:
    with stable_cluster(size=2) as cluster:
        large, small = leader_first(cluster)
        small.extra_flags = (
            *small.extra_flags,
            "--quota-backend-bytes=50000",
            "--quota-mode=alarm",
        )
        small.restart()
        put(large, "k", "v" * 60_000)
        wait_until(lambda: "alarms" in post_v3(large, "maintenance/alarm"), "there is an alarm")
        rejected = post_v3(large, "kv/put", key=to_base64("l"))
        assert rejected["error"] == "etcdserver: mvcc: database space exceeded"


@pytest.mark.ci
def test_history_is_compacted_after_auto_compaction_retention() -> None:
    flags = ["--auto-compaction-mode=periodic", "--auto-compaction-retention=1s"]
    with start_server("vard", flags) as server:

        def first_write_is_compacted() -> bool:
            put(server, "k", "v")
            return "compacted" in post_v3(server, "kv/range", key=KEY, revision=2).get("error", "")

        wait_until(first_write_is_compacted, "the first revision is compacted")


def test_a_silent_client_is_pinged_and_one_that_pings_too_often_is_disconnected() -> None:
    flags = [
        "--grpc-keepalive-interval=1s",
        "--grpc-keepalive-timeout=1s",
        "--grpc-keepalive-min-time=1h",
    ]
    with start_server("vard", flags) as server:
        with server.connect() as silent:
            silent.send(PREFACE)
            assert frame(PING, 0, 0, bytes(8)) in silent.read_to_end()
        with server.connect() as eager:
            eager.send(PREFACE + frame(PING, 0, 0, bytes(8)) * 4)
            sent = eager.read_to_end()
            assert sent.endswith(b"too_many_pings")
            assert bytes((GOAWAY,)) in sent
