"""Tests that call the endpoints below /ui over HTTP, without a browser."""

import asyncio
import base64
import contextlib
import json
import re
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from pytest_aiohttp import AiohttpClient

from tests.harness.clients.http1 import Head
from tests.harness.in_process.http_api import listening, make_service, running_replica
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.secure import Authority
from tests.harness.waiting import until, wait_until
from vard_http._api.aiohttp_app.app import make_app
from vard_http._api.http.service import Service
from vard_http._monitoring.diagnosis.poll import Observer
from vard_http._monitoring.diagnosis.snapshot import Observation
from vard_http._monitoring.reports.statistics import ApiStatistics
from vard_http._replica import ServerReplica
from vard_http._server.routes import ui_routes
from vard_http._ui import WebUi
from vard_http._ui import events as events_module
from vard_http._ui.peer_relay import PeerRelay
from vard_http._ui.static_files import FILES

pytestmark = pytest.mark.ci

CSRF_HEADERS = {"X-Vard-UI": "1"}


class Member:
    """Sends HTTP requests to an in-process member that serves the UI."""

    def __init__(self, node: ServerReplica, port: int, session: aiohttp.ClientSession) -> None:
        self.node = node
        self.url = f"http://127.0.0.1:{port}"
        self.session = session

    async def request(
        self,
        path: str,
        method: str = "GET",
        headers: Mapping[str, str] | None = None,
        data: Any = None,
    ) -> tuple[int, Any]:
        async with self.session.request(
            method, f"{self.url}{path}", headers=headers, data=data
        ) as response:
            text = await response.text()
        return response.status, json.loads(text) if text.startswith(("{", "[")) else text

    async def put(self, key: str, value: str = "x", **form: str) -> None:
        status, _ = await self.request(
            f"/v2/keys{quote(key)}", "PUT", data={"value": value, **form}
        )
        assert status in (200, 201)


def mount_ui(service: Service) -> None:
    ui = WebUi(service, None, ApiStatistics(service, {}, 0), PeerRelay(service))
    ui.sampler.start(service)
    service.mount(*ui_routes(ui))


@pytest.fixture(params=["builtin", "aiohttp"])
async def member(
    request: pytest.FixtureRequest, aiohttp_client: AiohttpClient
) -> AsyncIterator[Member]:
    async with running_replica() as node, aiohttp.ClientSession() as session:
        service = make_service(node)
        mount_ui(service)
        if request.param == "aiohttp":
            client = await aiohttp_client(make_app(service))
            yield Member(node, client.port, client.session)
            await client.close()
        else:
            async with listening(service) as port:
                yield Member(node, port, session)


def basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def keys(listed: Any) -> list[str]:
    return [node["key"] for node in listed["nodes"]]


async def test_the_static_files_are_small_and_self_hosted(member: Member) -> None:
    async with member.session.get(f"{member.url}/ui") as response:
        page = await response.text()
    assert response.status == 200
    assert response.content_type == "text/html"
    assert "default-src 'none'" in response.headers["Content-Security-Policy"]
    assert re.findall(r"(?:src|href)=\"(?!\./ui/|#)", page) == []
    assert sum(len(file.body) for file in FILES.values()) + len(page) < 384 << 10
    for name in FILES:
        assert (await member.request(f"/ui/{name.decode()}"))[0] == 200


async def test_the_content_security_policy_lists_the_members_client_urls(member: Member) -> None:
    urls = [url for each in member.node.cluster.members.values() for url in each.client_urls]
    async with member.session.get(f"{member.url}/ui/") as response:
        policy = response.headers["Content-Security-Policy"]
    assert urls
    assert f"connect-src 'self' {' '.join(urls)};" in policy


async def test_status_reports_the_state_of_raft_and_of_the_store(member: Member) -> None:
    await member.put("/a")
    _, status = await member.request("/ui/status")
    node = member.node
    assert status["role"] == "Leader"
    assert status["id"] == status["leader"]
    assert status["term"] == node.term
    assert status["commit"] == status["applied"] == node.applied
    assert status["store"]["index"] == node.store.index
    assert status["received"]["PUT"] == 1
    assert sum(status["seconds"]["counts"]["PUT"]) == 1
    assert sum(status["fsync"]["counts"]) > 0
    assert status["leaders"][-1][1:] == [node.term, status["id"]]
    assert [each["id"] for each in status["members"]] == [status["id"]]
    assert status["auth"] is False


async def test_concurrent_health_checks_share_one_poll(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("vard_http._ui.peer_poller.CACHE_SECONDS", 3600)
    observations = []
    observe = Observer.observe

    async def counted(self: Observer) -> Observation:
        observations.append(self)
        return await observe(self)

    monkeypatch.setattr(Observer, "observe", counted)
    responses = await asyncio.gather(*(member.request("/ui/check") for _ in range(5)))
    assert len(observations) == 1
    _, report = responses[0]
    assert responses == [(200, report)] * 5
    assert report["by"] == member.node.settings.name
    found = {finding["check"]: finding["level"] for finding in report["findings"]}
    assert (found["health"], found["quorum"], found["leader"]) == ("ok", "ok", "ok")


async def test_a_health_check_renders_the_metrics_of_its_member_once(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Rendering and parsing them blocks the event loop for longer than all else in a check."""
    scrapes = []
    monkeypatch.setattr(
        "vard_http._api.http.metrics.vard_metrics", lambda it: scrapes.append(it) or ()
    )
    await member.request("/ui/check")
    assert len(scrapes) == 1


async def test_status_is_relayed_only_for_member_ids(member: Member) -> None:
    for other in ("2", member.url):
        assert (await member.request(f"/ui/status/{other}"))[0] == 404


@pytest.mark.parametrize("after", ["9" * 5000, "-1", "x"])
async def test_events_reject_an_invalid_after_parameter(member: Member, after: str) -> None:
    await member.request("/ui/events")  # a connection's first request may not have a long line
    assert await member.request(f"/ui/events?after={after}") == (
        400,
        {"message": "after must be an index"},
    )


async def test_a_status_request_does_not_change_the_store_counters(member: Member) -> None:
    before = member.node.store.stats_json()
    for _ in range(3):
        await member.request("/ui/status")
    assert member.node.store.stats_json() == before


async def test_a_directory_is_listed_in_pages(member: Member) -> None:
    for number in range(5):
        await member.put(f"/d/k{number}", "v" * 200 * number)
    await member.put("/d/_hidden")
    await member.put("/d/sub/leaf")
    _, first = await member.request("/ui/tree/d?limit=4")
    _, rest = await member.request("/ui/tree/d?limit=4&after=k3")
    assert keys(first) == ["/d/k0", "/d/k1", "/d/k2", "/d/k3"]
    assert (first["more"], first["count"]) == (True, 7)
    assert keys(rest) == ["/d/k4", "/d/sub"]
    assert rest["more"] is False
    assert rest["nodes"][0]["bytes"] == 800
    assert rest["nodes"][0]["value"] == "v" * 160
    assert rest["nodes"][1]["dir"] is True


@pytest.mark.parametrize("limit", ["", "0", "x", "-1", "9" * 5000])
async def test_an_invalid_limit_falls_back_to_the_default(member: Member, limit: str) -> None:
    await member.put("/d/k")
    assert keys((await member.request(f"/ui/tree/d?limit={limit}"))[1]) == ["/d/k"]


@pytest.mark.parametrize(("path", "code"), [("/ui/tree/none", 100), ("/ui/tree/file", 104)])
async def test_listing_a_non_directory_fails_with_the_v2_error(
    member: Member, path: str, code: int
) -> None:
    await member.put("/file")
    assert (await member.request(path))[1]["errorCode"] == code


@pytest.mark.parametrize(
    ("query", "found"),
    [
        ("q=LEAF", ["/a/b/leaf", "/a/leaf"]),
        ("q=%C3%87%C3%89", ["/çé"]),
        ("q=needle", []),
        ("q=needle&values=true", ["/z"]),
        ("q=leaf&limit=1", ["/a/leaf"]),
    ],
)
async def test_a_search_matches_paths_and_optionally_values(
    member: Member, query: str, found: list[str]
) -> None:
    for key, value in (("/a/b/leaf", "1"), ("/a/leaf", "2"), ("/_x/leaf", "3"), ("/z", "a Needle")):
        await member.put(key, value)
    await member.put("/çé")
    _, listed = await member.request(f"/ui/search?{query}")
    assert keys(listed) == found
    assert listed["more"] is ("limit" in query)


async def test_events_arrive_in_batches_without_duplicates(member: Member) -> None:
    _, start = await member.request("/ui/events")
    for number in range(3):
        await member.put(f"/e{number}")
    await member.put("/_hidden")
    _, batch = await member.request(f"/ui/events?after={start['index']}")
    assert [event["node"]["key"] for event in batch["events"]] == ["/e0", "/e1", "/e2"]
    waiting = asyncio.create_task(member.request(f"/ui/events?after={batch['index']}"))
    await until(lambda: member.node.store.watchers == 1)
    await member.put("/e3")
    _, late = await waiting
    assert [event["node"]["key"] for event in late["events"]] == ["/e3"]
    assert late["index"] == member.node.store.index
    assert member.node.store.watchers == 0


async def test_events_are_filtered_by_directory(member: Member) -> None:
    _, start = await member.request("/ui/events/d")
    for key in ("/d/a", "/dd", "/d/b", "/c"):
        await member.put(key)
    _, batch = await member.request(f"/ui/events/d?after={start['index']}")
    assert [event["node"]["key"] for event in batch["events"]] == ["/d/a", "/d/b"]


async def test_events_that_left_the_history_are_reported_as_missed(member: Member) -> None:
    for first in range(0, 1100, 50):
        await asyncio.gather(*(member.put(f"/e{number}") for number in range(first, first + 50)))
    _, batch = await member.request("/ui/events?after=5")
    assert batch["missed"] is True
    assert len(batch["events"]) == 1000


async def test_a_long_poll_without_events_times_out_with_the_same_index(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(events_module, "LONG_POLL_SECONDS", 0.01)
    ahead = member.node.store.index + 10
    _, batch = await member.request(f"/ui/events?after={ahead}")
    assert batch == {"index": ahead, "missed": False, "events": []}


async def test_keys_and_members_requests_are_relayed_to_v2(member: Member) -> None:
    _, made = await member.request("/ui/v2/keys/a", "PUT", CSRF_HEADERS, {"value": "1"})
    assert made["action"] == "set"
    assert await member.request("/ui/v2/keys/a?quorum=true") == await member.request("/v2/keys/a")
    assert await member.request("/ui/v2/members") == await member.request("/v2/members")
    status, error = await member.request(
        "/ui/v2/keys/a?prevIndex=1", "PUT", CSRF_HEADERS, {"value": "2"}
    )
    assert (status, error["errorCode"]) == (412, 101)


@pytest.mark.parametrize(
    "path", ["/ui/v2/auth/users", "/ui/v2/stats/self", "/ui/nothing", "/ui/v2/keysx", "/ui2"]
)
async def test_other_paths_are_not_found(member: Member, path: str) -> None:
    assert (await member.request(path))[0] == 404


@pytest.mark.parametrize(
    ("body", "status"),
    [("", 503), ('{"to":"2"}', 404), ("{", 400), ('{"to":"x"}', 400), ('{"who":"1"}', 400)],
)
async def test_a_failed_leader_move_returns_the_matching_status(
    member: Member, body: str, status: int
) -> None:
    assert (await member.request("/ui/leader", "POST", CSRF_HEADERS, body))[0] == status
    assert member.node.is_leader


async def test_v2_permissions_are_enforced(member: Member) -> None:
    root = {"Authorization": "Basic cm9vdDpzZWNyZXQ=", **CSRF_HEADERS}
    for key in ("/open/a", "/secret/a"):
        await member.put(key)
    for path, body in (
        ("users/root", {"user": "root", "password": "secret"}),
        ("enable", {}),
        ("roles/guest", {"role": "guest", "revoke": {"kv": {"read": ["/*"], "write": ["/*"]}}}),
        ("roles/guest", {"role": "guest", "grant": {"kv": {"read": ["/open*"]}}}),
    ):
        status, _ = await member.request(f"/v2/auth/{path}", "PUT", root, json.dumps(body))
        assert status < 300
    assert (await member.request("/ui/status"))[1]["auth"] is True
    for path in ("tree{}", "search{}?q=a", "events{}"):
        assert (await member.request("/ui/" + path.format("/open")))[0] == 200, path
        assert (await member.request("/ui/" + path.format("/secret")))[0] == 401, path
        assert (await member.request("/ui/" + path.format("/secret"), headers=root))[0] == 200, path
    for method, path in (
        ("PUT", "v2/keys/open/a"),
        ("DELETE", "v2/members/1"),
        ("POST", "leader"),
    ):
        assert (await member.request(f"/ui/{path}", method, CSRF_HEADERS))[0] == 401, path
    assert (await member.request("/ui/leader", "POST", root))[0] == 503


async def test_a_user_with_partial_access_sees_only_readable_keys(member: Member) -> None:
    root = {"Authorization": basic("root", "secret")}
    for key in ("/app/a", "/app/sub/b", "/apple/a", "/secret/a"):
        await member.put(key, "a")
    for path, body in (
        ("users/root", {"user": "root", "password": "secret"}),
        ("enable", {}),
        ("roles/app", {"role": "app", "permissions": {"kv": {"read": ["/app/*"]}}}),
        ("users/ann", {"user": "ann", "password": "x", "roles": ["app"]}),
        ("roles/guest", {"role": "guest", "revoke": {"kv": {"read": ["/*"], "write": ["/*"]}}}),
    ):
        status, _ = await member.request(f"/v2/auth/{path}", "PUT", root, json.dumps(body))
        assert status < 300
    ann = {"Authorization": basic("ann", "x")}
    for path, shown in (
        ("tree", ["/app"]),
        ("tree/app", ["/app/a", "/app/sub"]),
        ("tree/app/sub", ["/app/sub/b"]),
        ("search?q=a&values=true", ["/app", "/app/a", "/app/sub", "/app/sub/b"]),
    ):
        assert keys((await member.request(f"/ui/{path}", headers=ann))[1]) == shown, path
        assert (await member.request(f"/ui/{path}"))[0] == 401, path
    assert (await member.request("/ui/tree/secret", headers=ann))[0] == 401
    index = (await member.request("/ui/events", headers=ann))[1]["index"]
    for key in ("/secret/a", "/app/a"):
        assert (await member.request(f"/v2/keys{key}", "PUT", root, {"value": "2"}))[0] == 200
    _, batch = await member.request(f"/ui/events?after={index}", headers=ann)
    assert [event["node"]["key"] for event in batch["events"]] == ["/app/a"]
    for credentials, status in (
        (ann, 200),
        (root, 200),
        ({"Authorization": basic("ann", "y")}, 401),
    ):
        assert (await member.request("/ui/account", headers=credentials))[0] == status


async def test_hosts_outside_the_whitelist_are_rejected() -> None:
    async with running_replica() as node, aiohttp.ClientSession() as session:
        service = make_service(node, hosts=("ui.example",))
        mount_ui(service)
        async with listening(service) as port:
            member = Member(node, port, session)
            for path in ("/ui", "/ui/status"):
                assert (await member.request(path, headers={"Host": "other.example"}))[0] == 421
                assert (await member.request(path, headers={"Host": "ui.example"}))[0] == 200


async def test_without_v2_the_key_endpoints_are_not_found() -> None:
    async with running_replica() as node, aiohttp.ClientSession() as session:
        service: Service = make_service(node, v2=False)
        mount_ui(service)
        async with listening(service) as port:
            member = Member(node, port, session)
            assert (await member.request("/ui/status"))[1]["v2"] is False
            for path in ("v2/keys", "tree", "search?q=a", "events"):
                assert (await member.request(f"/ui/{path}"))[0] == 404, path


@pytest.mark.parametrize("automatic", [False, True])
def test_the_health_check_reaches_members_that_use_tls(tmp_path: Path, automatic: bool) -> None:
    ca = Authority(tmp_path)
    require_certificates = ["--client-cert-auth", f"--trusted-ca-file={ca.ca_file}"]
    tls_flags = ["--auto-tls"] if automatic else require_certificates
    tls_flags += [] if automatic else ca.client_flags(ca.issue("member", "127.0.0.1"))
    endpoints = [Endpoint("n1"), Endpoint("n2")]
    initial_cluster = ",".join(f"{endpoint.name}={endpoint.peer_url}" for endpoint in endpoints)
    with contextlib.ExitStack() as stack:
        servers = []
        for endpoint in endpoints:
            lease = lease_port()
            stack.callback(lease.release)
            secure = f"https://127.0.0.1:{lease.port}"
            urls = [f"--listen-client-urls={endpoint.client_url},{secure}"]
            flags = [*tls_flags, *urls, f"--advertise-client-urls={secure}"]
            server = Server(
                "vard", endpoint, initial_cluster=initial_cluster, members=2, extra_flags=flags
            )
            servers.append(stack.enter_context(server))
            server.spawn()
        for server in servers:
            server.wait_ready(fresh=True)

        def is_healthy() -> bool:
            with servers[0].connect() as connection:
                report = json.loads(connection.request("GET", "/ui/check").body)
            found = [each["finding"] for each in report["findings"] if each["check"] == "health"]
            return found == ["all 2 members are healthy"]

        # /health is rightly false while an fsync takes over a second. That a new cluster is healthy
        # at once is tested in virtual time, in tests/simulated/simulator/members/test_health.py.
        wait_until(is_healthy, "the check finds both members healthy")


@pytest.mark.smoke
def test_only_browsers_are_redirected_from_the_root() -> None:
    browser = {"Accept": "text/html,application/xhtml+xml;q=0.9,*/*;q=0.8"}
    with start_server("vard") as server, server.connect() as connection:
        sent = connection.request("GET", "/", browser)
        assert (sent.status, sent.head.get("Location")) == (302, "./ui")
        for method, headers in (("GET", {}), ("GET", {"Accept": "*/*"}), ("POST", browser)):
            other = connection.request(method, "/", headers)
            unknown = connection.request(method, "/nothing", headers)
            assert (other.status, other.body, headers_without_date(other.head)) == (
                404,
                unknown.body,
                headers_without_date(unknown.head),
            )
        for path in ("/", "//x"):
            assert connection.request("OPTIONS", path).status == 200


def headers_without_date(head: Head) -> list[tuple[str, str]]:
    return [(name, value) for name, value in head.headers if name != "Date"]


def test_a_disabled_ui_responds_like_an_unknown_path() -> None:
    with start_server("vard", ["--enable-ui=false"]) as server, server.connect() as connection:
        for method in ("GET", "POST", "OPTIONS"):
            for path in ("/ui", "/ui/status", "/"):
                off = connection.request(method, path)
                assert off.status == (200 if method == "OPTIONS" else 404)
                unknown = connection.request(method, "/nothing")
                assert off.body == unknown.body
                assert headers_without_date(off.head) == headers_without_date(unknown.head)
