"""Checks that only the cluster's own origins may use /ui from a browser."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.harness.clients.wire import FORM
from tests.harness.servers.processes import Server, start_server
from vard_http._statemachine import MemberRecord
from vard_http._ui.origins import OriginPolicy

pytestmark = pytest.mark.ci

MEMBERS = (
    MemberRecord(
        1, ("http://10.0.0.1:2380",), "a", ("http://10.0.0.1:2379", "http://127.0.0.1:2379")
    ),
    MemberRecord(2, ("http://b.example:2380",), "b", ("https://b.example:443",)),
    MemberRecord(3, ("http://10.0.0.3:2380",), "c", ("unix://socket:1", "http://';x:1")),
)
WHITELISTED = b"ui.example"

TRUSTED = [
    ("http://10.0.0.1:2379", "10.0.0.9:2379"),  # another member's page
    ("https://b.example", "10.0.0.1:2379"),
    ("http://localhost:2379", "127.0.0.1:2379"),
    ("http://192.168.7.7:4001", "192.168.7.7:4001"),  # an address that is not advertised
    ("http://localhost:4001", "localhost:4001"),
    ("http://[::1]:2379", "[::1]:2379"),
    ("http://ui.example:80", "ui.example:80"),
    ("https://b.example:8443", "b.example:8443"),
]
FOREIGN = [
    ("http://evil.example", "10.0.0.1:2379"),
    ("http://evil.example:2379", "evil.example:2379"),  # DNS rebinding: the name points here
    ("http://10.0.0.1:2378", "10.0.0.1:2379"),
    ("https://10.0.0.1:2379.evil.example", "10.0.0.1:2379"),
    ("null", "10.0.0.1:2379"),
    ("", "10.0.0.1:2379"),
    ("http://10.0.0.9:2379", ""),
]


def policy() -> OriginPolicy:
    return OriginPolicy(MEMBERS, {b"*", WHITELISTED})


def headers(origin: str, host: str) -> dict[bytes, bytes]:
    return {b"origin": origin.encode(), b"host": host.encode()}


@pytest.mark.parametrize(("origin", "host"), TRUSTED)
def test_an_origin_of_the_cluster_may_read_and_write(origin: str, host: str) -> None:
    request_headers = headers(origin, host)
    assert policy().may_read(request_headers)
    assert policy().may_write(request_headers)
    assert (b"Access-Control-Allow-Origin", origin.encode()) in policy().cors(request_headers)
    assert (b"Access-Control-Allow-Origin", origin.encode()) in policy().preflight(request_headers)


@pytest.mark.parametrize(("origin", "host"), FOREIGN)
def test_a_foreign_origin_may_neither_read_nor_write(origin: str, host: str) -> None:
    request_headers = headers(origin, host)
    assert not policy().may_read(request_headers)
    assert not policy().may_write(request_headers)
    assert (
        policy().cors(request_headers)
        == policy().preflight(request_headers)
        == ((b"Vary", b"Origin"),)
    )


@pytest.mark.parametrize(
    ("host", "allowed"),
    [
        ("10.0.0.1:2379", True),
        ("[::1]:2379", True),
        ("B.example:2379", True),
        ("ui.example", True),
        ("localhost:4001", True),
        ("evil.example:2379", False),
        ("", False),
    ],
)
def test_an_unknown_host_name_is_rejected(host: str, allowed: bool) -> None:
    assert policy().accepts_host({b"host": host.encode()}) is allowed


@pytest.mark.parametrize(
    ("site", "reads"),
    [("none", True), ("same-origin", True), ("same-site", False), ("cross-site", False)],
)
def test_a_browser_request_without_an_origin_may_not_write(site: str, reads: bool) -> None:
    request_headers = {b"sec-fetch-site": site.encode()}
    assert policy().may_read(request_headers) is reads
    assert not policy().may_write(request_headers)


def test_a_client_that_is_not_a_browser_may_read_and_write() -> None:
    assert policy().may_read({})
    assert policy().may_write({})


def test_only_well_formed_http_urls_are_connectable() -> None:
    assert policy().connectable == (
        "http://10.0.0.1:2379",
        "http://127.0.0.1:2379",
        "https://b.example:443",
    )


# The following tests send a real member the requests that a foreign page would cause.

EVIL = "http://evil.example"
FORM_POST = {"Content-Type": FORM, "Origin": EVIL, "Sec-Fetch-Site": "cross-site"}
REQUESTS = [
    ("POST", "/ui/leader", FORM_POST),
    ("POST", "/ui/leader", {"Origin": "null", "Content-Type": "text/plain"}),
    ("POST", "/ui/leader", {}),
    ("POST", "/ui/leader", {"X-Vard-UI": "1", "Origin": EVIL}),
    ("POST", "/ui/v2/keys/forged", FORM_POST),
    ("PUT", "/ui/v2/keys/forged", {**FORM_POST, "X-Vard-UI": "1"}),
    ("POST", "/ui/v3/kv/put", {"Content-Type": "text/plain", "Origin": EVIL}),
    ("POST", "/ui/history", {"X-Vard-UI": "1", "Origin": EVIL}),
    ("DELETE", "/ui/v2/members/1", {"Origin": EVIL, "X-Vard-UI": "1"}),
    ("GET", "/ui/search?q=a", {"Sec-Fetch-Site": "cross-site"}),
    ("GET", "/ui/status", {"Origin": EVIL}),
    ("GET", "/ui/v2/keys/?recursive=true", {"Host": "evil.example:2379"}),
    ("GET", "/ui/", {"Host": "evil.example:2379"}),
]


@pytest.mark.parametrize(("method", "target", "request_headers"), REQUESTS)
def test_a_cross_site_request_is_rejected(
    server: Server, method: str, target: str, request_headers: dict[str, str]
) -> None:
    with server.connect() as connection:
        response = connection.request(
            method, target, request_headers, b"value=1" if method != "GET" else None
        )
        assert response.status == 403
        assert response.head.get("Access-Control-Allow-Origin") is None
        assert connection.request("GET", "/v2/keys/forged").status == 404


def test_a_preflight_allows_only_the_clusters_origins(server: Server) -> None:
    preflight = {
        "Access-Control-Request-Method": "POST",
        "Access-Control-Request-Headers": "x-vard-ui",
    }
    own = server.endpoint.client_url
    with server.connect() as connection:
        trusted = connection.request("OPTIONS", "/ui/leader", {**preflight, "Origin": own})
        foreign = connection.request("OPTIONS", "/ui/leader", {**preflight, "Origin": EVIL})
    assert trusted.head.get("Access-Control-Allow-Origin") == own
    assert "x-vard-ui" in (trusted.head.get("Access-Control-Allow-Headers") or "")
    assert foreign.head.get("Access-Control-Allow-Origin") is None
    assert foreign.head.get("Access-Control-Allow-Headers") is None


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Starts one member, whose etcd API allows all origins by default."""
    with start_server("vard") as started:
        yield started
