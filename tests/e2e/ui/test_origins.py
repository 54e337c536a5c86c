"""Sends a real member's /ui the requests that a foreign page would cause."""

from collections.abc import Iterator

import pytest

from tests.harness.clients.wire import FORM
from tests.harness.servers.processes import Server, start_server

pytestmark = pytest.mark.ci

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
    """Starts one member, whose other routes serve every site and name."""
    with start_server("vard", ["--cors=*", "--host-whitelist=*"]) as started:
        yield started
