"""Checks that a watch ends when its user may no longer read its keys, and only then."""

import http.client
import json
from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.reports import b64, send
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.gateway import PREFIX, Gateway
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf.messages import WatchCreateRequest, WatchRequest, WatchResponse
from vard_http._protobuf.protobuf import decode, encode
from vard_http.embed import Cluster, Server

ENDING = (
    "user remove ann",
    "user passwd ann",
    "role remove ann",
    "user revoke ann --roles ann",
    "role revoke ann --path /app/* --rw",
)
HARMLESS = (
    "user add bob:pw",
    "user passwd bob",
    "role add other",
    "user grant ann --roles other",
    "role grant ann --path /more/* --rw",
    "role revoke ann --path /more/* --rw",
    "role remove other",
    "user remove bob",
    "auth disable",
    "auth enable",
)


def as_root(server, api, *commands):
    for command in commands:
        arguments = ["--endpoints", server.endpoint, "-u", "root:root", f"--{api}"]
        result = run_with_environment([*arguments, *command.split()], {}, stdin=b"new\n")
        assert result.status == 0, result


def add_accounts(server, api, pattern="/app/*"):
    as_root(server, api, "user add root:root", "user add ann:ann", "role add ann")
    as_root(server, api, f"role grant ann --path {pattern} --rw", "user grant ann --roles ann")


def token_of(server, user):
    if not user:
        return ""
    body = json.dumps({"name": user, "password": user})
    return json.loads(send(server, "POST", "/v3/auth/authenticate", body)[1])["token"]


@contextmanager
def request(address, method, target, body, authorization):
    headers = {"Authorization": authorization} if authorization else {}
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        assert response.status == 200
        yield response


# Each of these opens a watch. Its function waits, and says whether an event or the end has come.


@contextmanager
def v2_long_poll(server, user, query="", password=None):
    target = f"/v2/keys/app/?wait=true&recursive=true{query}"
    basic = user and "Basic " + b64(f"{user}:{password or user}")
    with request(server.address, "GET", target, None, basic) as response:
        yield lambda: b'"node"' in response.readline()


def v2_stream(server, user):
    return v2_long_poll(server, user, "&stream=true")


@contextmanager
def v3_json(server, user):
    body = json.dumps({"create_request": {"key": b64("/app/"), "range_end": b64("/app0")}})
    with request(server.address, "POST", "/v3/watch", body, token_of(server, user)) as response:

        def has_event():
            result = json.loads(response.readline())["result"]
            assert "events" in result or "permission denied" in result["cancel_reason"]
            return "events" in result

        assert "canceled" not in json.loads(response.readline())["result"]
        yield has_event


@contextmanager
def v3_grpc(server, user):
    create = WatchRequest(create_request=WatchCreateRequest(key=b"/app/", range_end=b"/app0"))
    metadata = [("token", token_of(server, user))] if user else []
    with open_channel(server.port) as channel:
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")
        responses = watch(iter([encode(create)]), 5 * TIMEOUT_SECONDS, metadata)
        assert not decode(WatchResponse, next(responses)).canceled
        yield lambda: bool(decode(WatchResponse, next(responses)).events)


WATCHES = {v2_long_poll: "v2", v2_stream: "v2", v3_json: "v3", v3_grpc: "v3"}
each_watch = pytest.mark.parametrize("watch", WATCHES)


@pytest.mark.ci
@each_watch
@pytest.mark.parametrize("changes", [*([each] for each in ENDING), HARMLESS], ids=lambda c: c[0])
def test_a_watch_ends_exactly_with_its_permission(watch, changes):
    api = WATCHES[watch]
    with Server(bcrypt_cost=4) as server:
        add_accounts(server, api)
        as_root(server, api, "auth enable")
        with watch(server, "ann") as has_event, watch(server, "root") as root_has_event:
            as_root(server, api, *changes, "put /app/k v")
            assert (has_event(), root_has_event()) == (changes is HARMLESS, True)


@pytest.mark.ci
@each_watch
@pytest.mark.parametrize("enabled", ["v2", "v3"])
def test_enabling_either_api_ends_anonymous_watches(watch, enabled):
    with Server(bcrypt_cost=4) as server:
        add_accounts(server, enabled)
        with watch(server, "") as has_event:
            as_root(server, enabled, "auth enable")
            with watch(server, "root") as root_has_event:
                as_root(server, WATCHES[watch], "put /app/k v")
                assert (has_event(), root_has_event()) == (False, True)


@pytest.mark.ci
@pytest.mark.parametrize("query", ["", "&stream=true"])
@pytest.mark.parametrize(
    ("enabled", "settings", "admitted"),
    [
        ("v2", {}, {"ann", "root"}),
        ("v3", {}, {"root"}),
        ("v3", {"v2_data": f"v3:{PREFIX}"}, {"ann", "root"}),
    ],
)
def test_enabling_authentication_keeps_exactly_the_v2_watches_with_a_valid_login(
    query, enabled, settings, admitted
):
    logins = [("ann", "ann"), ("root", "root"), ("ann", "wrong"), ("bob", "bob"), ("eve", "eve")]
    # With this cost, the write comes while some passwords are still being checked.
    with Server(bcrypt_cost=8, **settings) as server, ExitStack() as stack:
        watches = {
            login: stack.enter_context(v2_long_poll(server, login[0], query, login[1]))
            for login in logins
        }
        add_accounts(server, enabled, f"{PREFIX if settings else ''}/app/*")
        as_root(server, enabled, "user add bob:bob", "auth enable")
        assert send(server, "PUT", "/v2/keys/app/k?value=v", user="root")[0] == 201
        served = {login for login, has_event in watches.items() if has_event()}
        assert served == {(user, user) for user in admitted}
        if query:
            as_root(server, enabled, "user passwd ann")
            assert send(server, "PUT", "/v2/keys/app/k?value=w", user="root")[0] == 200
            assert (watches["ann", "ann"](), watches["root", "root"]()) == (False, True)


@pytest.mark.ci
@pytest.mark.parametrize("watch", [v2_stream, v3_grpc])
@pytest.mark.parametrize("enabled", ["v2", "v3"])
def test_a_new_password_ends_the_watch_of_a_root_in_either_api(watch, enabled):
    with Server(bcrypt_cost=4) as server:
        add_accounts(server, enabled)
        as_root(server, enabled, "auth enable", "user grant ann --roles root")
        with watch(server, "ann") as has_event:
            as_root(server, enabled, "user passwd ann")
            as_root(server, WATCHES[watch], "put /app/k v")
            assert not has_event()


@pytest.mark.ci
@pytest.mark.parametrize("watch", [v2_stream, v3_grpc])
def test_a_watch_ends_on_another_member(watch):
    api = WATCHES[watch]
    with Cluster(bcrypt_cost=4) as cluster:
        first, second, _ = cluster
        add_accounts(first, api)
        as_root(first, api, "auth enable")
        as_root(second, api, "put /other v")  # That member has applied the accounts afterwards.
        with watch(second, "ann") as has_event:
            as_root(first, api, "user remove ann", "put /app/k v")
            assert not has_event()


@pytest.mark.ci
@pytest.mark.parametrize("change", ["user remove ann", "user passwd ann", "user add bob:pw"])
def test_a_v2_watch_on_v3_data_follows_the_v3_user(change):
    with Server(bcrypt_cost=4, v2_data=f"v3:{PREFIX}") as server:
        add_accounts(server, "v3", f"{PREFIX}/app/*")
        as_root(server, "v3", "auth enable")
        with v2_stream(server, "ann") as has_event:
            as_root(server, "v3", change)
            as_root(server, "v2", "put /app/k v")
            assert has_event() == ("bob" in change)


@pytest.mark.ci
@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_gateway_ends_the_watch_of_a_removed_user(tmp_path, api):
    (tmp_path / "password").write_text("root")
    login = ["--user=root", f"--password-file={tmp_path}/password"]
    with Server(bcrypt_cost=4) as upstream:
        add_accounts(upstream, api, f"{PREFIX}/app/*")
        as_root(upstream, api, "auth enable")
        if api == "v2":  # v3 then admits only those who have v2's role root.
            as_root(upstream, api, "user grant ann --roles root")
        with Gateway([upstream.endpoint], login) as gateway:
            gateway.start()
            gateway.address = f"127.0.0.1:{gateway.port}"
            with v2_stream(gateway, "ann") as has_event, v2_stream(gateway, "root") as of_root:
                as_root(upstream, api, "user remove ann")
                assert not has_event()
                assert send(gateway, "PUT", "/v2/keys/app/k?value=v", user="root")[0] == 201
                assert of_root()
