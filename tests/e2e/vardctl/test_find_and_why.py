"""Tests that run `vardctl find` and `vardctl why`, which query both APIs."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.harness.clients.vardctl import run
from tests.harness.servers.processes import Server, start_server
from vard_http.client import Client, v3
from vard_http.client.v3.messages import rpc_call, to_base64

pytestmark = pytest.mark.ci

CONF = '{\n  "host": "db1",\n  "Port": 5432\n}'


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        url = running.endpoint.client_url
        with Client(url) as client, v3.Client(url) as v3_client:
            client.set("/app/port", "8080")
            client.set("/app/conf", CONF)
            client.set("/app/long", "x" * 500 + "needle" + "x" * 500)
            client.set("/other/empty", "")
            v3_client.put("app/port", "8081")
        yield running


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["808"], ["v2  /app/port = 8080", "v3  app/port = 8081"]),
        (["PORT"], ['v2  /app/conf = "Port": 5432', "v2  /app/port = 8080", "v3  app/port = 8081"]),
        (["port", "--under", "/app/port"], ["v2  /app/port = 8080"]),
        (["empty"], ["v2  /other/empty = "]),
    ],
)
def test_find_matches_names_and_values(
    server: Server, arguments: list[str], expected: list[str]
) -> None:
    result = run(server, "find", *arguments)
    assert (result.status, result.out.splitlines(), result.err) == (0, expected, "")


def test_find_shows_the_match_in_a_long_line(server: Server) -> None:
    (line,) = run(server, "find", "needle").out.splitlines()
    assert "needle" in line
    assert len(line) <= 100


def test_find_prints_the_whole_value_as_json(server: Server) -> None:
    (line,) = run(server, "-o", "json", "find", "5432").out.splitlines()
    assert json.loads(line) == {"api": "v2", "key": "/app/conf", "value": CONF}


def test_find_exits_4_without_a_match(server: Server) -> None:
    assert run(server, "find", "none").status == 4


@pytest.fixture(scope="module")
def auth_server() -> Iterator[Server]:
    """Yields a member with auth enabled in both APIs."""
    with start_server("vard") as running:
        url = running.endpoint.client_url
        with Client(url) as client, v3.Client(url, username="root", password="pw") as v3_client:
            client.add_user("root", "pw")
            client.add_user("ann", "pw")
            client.add_role("ops", read=["/app/*", "/all"], write=["/app/port"])
            client.grant_roles("ann", ["ops"])
            client.enable_auth()
            calls: list[tuple[str, dict[str, Any]]] = [
                ("user/add", {"name": "root", "password": "pw"}),
                ("user/add", {"name": "ann", "password": "pw"}),
                ("user/add", {"name": "bob", "password": "pw"}),
                ("role/add", {"name": "dev"}),
                ("user/grant", {"user": "root", "role": "root"}),
                ("user/grant", {"user": "ann", "role": "dev"}),
                *(
                    ("role/grant", {"name": "dev", "perm": {"permType": kind} | keys})
                    for kind, keys in (
                        ("READ", {"key": to_base64(b"app/"), "range_end": to_base64(b"app0")}),
                        ("WRITE", {"key": to_base64(b"app/port")}),
                        ("READWRITE", {"key": to_base64(b"x"), "range_end": to_base64(b"\0")}),
                    )
                ),
                ("enable", {}),
            ]
            for method, message in calls:
                v3_client.call(rpc_call(f"auth/{method}", message))
        yield running


@pytest.mark.parametrize(
    ("key", "user", "v2", "v3"),
    [
        (
            "/app/port",
            "ann",
            ["read   yes  role ops: /app/*", "write  yes  role ops: /app/port"],
            [
                "read   no   ann may read only app/* (role dev), from x (role dev)",
                "write  no   ann may write only app/port (role dev), from x (role dev)",
            ],
        ),
        (
            "app/port",
            "ann",
            ["read   yes  role ops: /app/*", "write  yes  role ops: /app/port"],
            ["read   yes  role dev: app/*", "write  yes  role dev: app/port"],
        ),
        (
            "/all/of/it",
            "root",
            ["read   yes  role root: /*", "write  yes  role root: /*"],
            ["read   yes  role root: all keys", "write  yes  role root: all keys"],
        ),
        (
            "z",
            "bob",
            ["auth: User bob does not exist. (HTTP status 404)"],
            [
                "read   no   bob may read nothing (roles: none)",
                "write  no   bob may write nothing (roles: none)",
            ],
        ),
    ],
)
def test_why_names_the_matching_permission(
    auth_server: Server, key: str, user: str, v2: list[str], v3: list[str]
) -> None:
    result = run(auth_server, "-u", "root:pw", "why", key, "--user", user)
    expected = [f"v2  {line}" for line in v2] + [f"v3  {line}" for line in v3]
    assert (result.status, result.out.splitlines(), result.err) == (0, expected, "")


def test_why_reveals_nothing_with_a_wrong_password(auth_server: Server) -> None:
    result = run(auth_server, "-u", "root:no", "why", "/app/port", "--user", "ann")
    assert result.status == 4
    assert "ops" not in result.out


def test_why_reports_that_auth_is_disabled(server: Server) -> None:
    result = run(server, "why", "/app/port", "--user", "ann")
    verdict = "yes  auth is disabled, so all clients have full access"
    assert (result.status, result.out) == (0, f"v2  {verdict}\nv3  {verdict}\n")
