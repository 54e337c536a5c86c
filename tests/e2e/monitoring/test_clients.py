"""The reports about clients: traffic, slow requests and watchers."""

import http.client
import json
import logging
from contextlib import closing

import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.reports import (
    b64,
    enable_v2_auth,
    enable_v3_auth,
    report,
    send,
    unb64,
    v2_client,
    v3_client,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode
from vard_http.embed import Cluster, Server

pytestmark = pytest.mark.smoke

EVERYTHING_IS_SLOW = {"warning_unary_request_duration": "1ns"}


def activity(server, **options):
    rows = report(server, "traffic", **options)["activity"]
    return {
        (row["api"], row["client"]["user"], row["method"], unb64(row["prefix"])) for row in rows
    }


def watching(server, method, target, body=None, **headers):
    """Starts a watch whose response is never read."""
    connection = http.client.HTTPConnection(server.address, timeout=TIMEOUT_SECONDS)
    connection.request(method, target, body, {"User-Agent": "idle", **headers})
    return closing(connection)


def channel_to(server, agent):
    return open_channel(server.address, primary_user_agent=agent)


def test_any_member_finds_the_flooding_and_the_listing_client_and_names_a_dead_member():
    with Cluster() as cluster:
        with channel_to(cluster[0], "flooder") as channel:
            for number in range(150):
                request = pb.PutRequest(key=b"/app/flood/%d" % number, value=b"v" * 500)
                channel.unary_unary("/etcdserverpb.KV/Put")(encode(request), TIMEOUT_SECONDS)
        with channel_to(cluster[1], "lister") as channel:
            for _ in range(5):
                request = pb.RangeRequest(key=b"\0", range_end=b"\0")
                channel.unary_unary("/etcdserverpb.KV/Range")(encode(request), TIMEOUT_SECONDS)
        with v2_client(cluster[1]) as client:
            client.set("/old/a", "1")

        busiest = report(cluster[2], "traffic")
        assert [member["error"] for member in busiest["members"]] == [None] * 3
        first = busiest["activity"][0]
        assert first["client"]["agent"].startswith("flooder")
        assert first["client"]["address"] == "127.0.0.1"
        assert (first["method"], unb64(first["prefix"])) == ("Put", "/app/flood/")
        assert [unb64(row["prefix"]) for row in busiest["prefixes"]] == ["/app/flood/", "", "/old/"]
        assert [row["api"] for row in busiest["totals"]] == ["v3", "v2"]
        assert [row["method"] for row in busiest["methods"]] == ["Put", "Range", "PUT"]
        largest = report(cluster[2], "traffic", sort="bytes")["clients"][0]
        assert largest["client"]["agent"].startswith("lister")

        cluster[0].kill()
        partial = report(cluster[2], "traffic")
        assert [member["error"] for member in partial["members"]] == [
            "does not respond",
            None,
            None,
        ]
        assert [row["method"] for row in partial["methods"]] == ["Range", "PUT"]


def test_a_user_sees_only_own_requests_and_root_sees_all():
    with Server(bcrypt_cost=4, **EVERYTHING_IS_SLOW) as server:
        enable_v3_auth(server)
        assert report(server, "traffic", user="ann")["scope"] == {"v2": "none", "v3": "own"}
        assert send(server, "POST", "/vard/traffic", user="nobody")[0] == 401
        enable_v2_auth(server)
        for user in ("ann", "root"):
            with v2_client(server, user) as old, v3_client(server, user) as new:
                old.set(f"/{user}/k", "1")
                new.put(f"/{user}/k", "1")
        own = {("v2", "ann", "PUT", "/ann/"), ("v3", "ann", "Txn", "/ann/")}
        assert activity(server, user="ann") == own
        assert activity(server, user="root") >= {*own, ("v3", "root", "Txn", "/root/")}
        prefixes = report(server, "traffic", user="ann")["prefixes"]
        assert {unb64(row["prefix"]) for row in prefixes} == {"/ann/"}
        slow = report(server, "slow", user="ann")["requests"]
        assert [unb64(request["key"]) for request in slow] == ["/ann/k"] * 2
        with watching(
            server, "GET", "/v2/keys/k?wait=true", Authorization=f"Basic {b64('root:root')}"
        ):
            wait_until(lambda: report(server, "watchers", user="root")["total"])
            assert report(server, "watchers", user="ann")["total"] == 0
        for name in ("traffic", "slow", "watchers"):
            assert send(server, "POST", f"/vard/{name}")[0] == 401


def test_a_rejected_password_is_not_attributed_to_its_user():
    with Server(bcrypt_cost=4) as server:
        enable_v2_auth(server)
        send(server, "GET", "/v2/keys/a/b", headers={"Authorization": "Basic " + b64("ann:wrong")})
        (row,) = report(server, "traffic", user="root")["clients"]
        assert row["client"]["user"] == ""
        assert row["errors"] == row["requests"] > 0


def test_a_slow_request_is_listed_and_logged_without_its_value(caplog):
    caplog.set_level(logging.WARNING, "vard_http.requests")
    with Server(**EVERYTHING_IS_SLOW) as server:
        with v3_client(server) as client:
            client.put(b"/a\n\x1b\xff", "secret" * 20_000)
            client.range("/a")
        with v2_client(server) as client:
            client.set("/b", "secret")
        requests = report(server, "slow")["requests"]
    assert [request["method"] for request in requests] == ["PUT", "Range", "Txn"]
    old_put, listing, put = requests
    for request in requests:
        assert sum(request["phases"].values()) == pytest.approx(request["seconds"])
        assert min(request["phases"].values()) >= 0
    assert min(put["phases"]["disk"], old_put["phases"]["disk"]) > 0
    assert min(listing["phases"]["read"], listing["phases"]["send"]) > 0
    assert (unb64(listing["key"]), unb64(listing["range_end"])) == ("/a", "/b")
    assert min(put["received"], listing["sent"]) > 120_000
    assert r"key=/a\n\x1b\xff " in caplog.text
    assert "secret" not in caplog.text + json.dumps(requests)


def test_streams_and_calls_that_wait_for_other_clients_are_never_slow():
    with Server(**EVERYTHING_IS_SLOW) as server, v3_client(server) as client:
        lease = client.grant(600)
        for path in ("lock/lock", "election/campaign"):
            body = json.dumps({"name": b64(path), "lease": lease})
            assert send(server, "POST", f"/v3/{path}", body)[0] == 200
        client.keep_alive(lease)
        assert [each["method"] for each in report(server, "slow")["requests"]] == ["LeaseGrant"]


def test_a_txn_counts_under_the_key_of_its_first_operation():
    txn = {
        "compare": [{"key": b64("/compared/k"), "target": "VERSION", "version": 0}],
        "success": [{"request_put": {"key": b64(key)}} for key in ("/first/k", "/second/k")],
    }
    with Server() as server:
        assert send(server, "POST", "/v3/kv/txn", json.dumps(txn))[0] == 200
        prefixes = report(server, "traffic")["prefixes"]
    assert [unb64(row["prefix"]) for row in prefixes] == ["/first/"]


def test_the_apply_threshold_reports_a_request_by_itself():
    with Server(warning_apply_duration="1ns", warning_unary_request_duration="1h") as server:
        with v3_client(server) as client:
            client.put("a", "1")
        slow = report(server, "slow")
    assert slow["thresholds"] == {"apply": 1e-9, "request": 3600}
    assert [request["method"] for request in slow["requests"]] == ["Txn"]


def test_watchers_are_grouped_and_the_one_that_does_not_read_comes_first(server):
    def create(key, end=""):
        return json.dumps({"create_request": {"key": b64(key), "range_end": b64(end)}})

    with (
        watching(server, "POST", "/v3/watch", create("/big/", "/big0")),
        watching(server, "POST", "/v3/watch", create("/quiet") * 2),
        watching(server, "GET", "/v2/keys/dir?wait=true&recursive=true"),
        v3_client(server) as client,
    ):
        wait_until(lambda: report(server, "watchers")["total"] == 4)
        wait_until(
            lambda: client.put("/big/k", "v" * 1_000_000) and report(server, "watchers")["lagging"]
        )
        groups = report(server, "watchers")["watchers"]
        summary = [(g["api"], unb64(g["key"]), g["count"], g["behind"] > 0) for g in groups]
        assert summary == [
            ("v3", "/big/", 1, True),
            ("v3", "/quiet", 2, False),
            ("v2", "/dir/", 1, False),
        ]
        assert groups[0]["blocked"]
        assert {group["client"]["agent"] for group in groups} == {"idle"}
        streams = [row for row in report(server, "traffic")["methods"] if row["method"] == "Watch"]
        assert streams[0]["sent"] > 0, "an open stream counts"
    wait_until(lambda: report(server, "watchers")["total"] == 0)


@pytest.mark.parametrize(
    ("name", "body", "reason"),
    [
        ("traffic", '{"seconds": 0}', "seconds"),
        ("slow", '{"limits": 1}', "limits"),
        ("watchers", "[", "Invalid request"),
        ("usage", '{"prefix": "?"}', "base64"),
        ("search", "{}", "text"),
    ],
)
def test_an_invalid_query_gets_its_reason(shared_server, name, body, reason):
    status, text = send(shared_server, "POST", f"/vard/{name}", body)
    assert status == 400
    assert reason in json.loads(text)["message"]


def test_the_status_of_the_ui_counts_each_api_under_its_name(server):
    with v3_client(server) as client:
        client.put("a", "1")
        client.get("a")
    status = json.loads(send(server, "GET", "/ui/status")[1])
    assert (status["received"], status["v3"]["received"]) == ({}, {"Txn": 1, "Range": 1})
    assert sum(status["v3"]["seconds"]) == 2
    assert len(status["v3"]["seconds"]) == len(status["seconds"]["bounds"]) + 1
    assert (status["store_v3"]["keys"], status["store_v3"]["alarms"]) == (1, [])


def test_the_members_are_listed_as_in_v2_even_without_it():
    with Server() as server:
        assert send(server, "GET", "/vard/members") == send(server, "GET", "/v2/members")
    with Server(enable_v2=False) as server:
        members = json.loads(send(server, "GET", "/vard/members")[1])["members"]
        assert [member["clientURLs"] for member in members] == [server.endpoints]
