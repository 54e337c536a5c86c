"""`vardctl find` and `why`, which ask both APIs."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.ctl.in_process import run
from tests.harness.processes import Server, start_server
from vard_http.client import Client, v3
from vard_http.client.v3.messages import rpc_call, to_base64

CONF = '{\n  "host": "db1",\n  "Port": 5432\n}'


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        url = running.endpoint.client_url
        with Client(url) as client, v3.Client(url) as other:
            client.set("/app/port", "8080")
            client.set("/app/conf", CONF)
            client.set("/app/long", "x" * 500 + "needle" + "x" * 500)
            client.set("/other/empty", "")
            other.put("app/port", "8081")
        yield running


@pytest.mark.parametrize(
    ("arguments", "shown"),
    [
        (["808"], ["v2  /app/port = 8080", "v3  app/port = 8081"]),
        (["PORT"], ['v2  /app/conf = "Port": 5432', "v2  /app/port = 8080", "v3  app/port = 8081"]),
        (["port", "--under", "/app/port"], ["v2  /app/port = 8080"]),
        (["empty"], ["v2  /other/empty = "]),
    ],
)
def test_names_and_values_are_found(server: Server, arguments: list[str], shown: list[str]) -> None:
    ran = run(server, "find", *arguments)
    assert (ran.status, ran.out.splitlines(), ran.err) == (0, shown, "")


def test_what_was_sought_is_seen_in_a_long_line(server: Server) -> None:
    (line,) = run(server, "find", "needle").out.splitlines()
    assert "needle" in line
    assert len(line) <= 100


def test_as_json_a_value_is_whole(server: Server) -> None:
    (line,) = run(server, "-o", "json", "find", "5432").out.splitlines()
    assert json.loads(line) == {"api": "v2", "key": "/app/conf", "value": CONF}


def test_nothing_found_is_status_4(server: Server) -> None:
    assert run(server, "find", "none").status == 4


@pytest.fixture(scope="module")
def guarded() -> Iterator[Server]:
    """A member that wants to know who asks, in both APIs."""
    with start_server("vard") as running:
        url = running.endpoint.client_url
        with Client(url) as client, v3.Client(url) as other:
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
                    ("role/grant", {"name": "dev", "perm": {"permType": kind} | of})
                    for kind, of in (
                        ("READ", {"key": to_base64(b"app/"), "range_end": to_base64(b"app0")}),
                        ("WRITE", {"key": to_base64(b"app/port")}),
                        ("READWRITE", {"key": to_base64(b"x"), "range_end": to_base64(b"\0")}),
                    )
                ),
                ("enable", {}),
            ]
            for method, message in calls:
                other.call(rpc_call(f"auth/{method}", message))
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
def test_the_rule_is_named(
    guarded: Server, key: str, user: str, v2: list[str], v3: list[str]
) -> None:
    ran = run(guarded, "-u", "root:pw", "why", key, "--user", user)
    expected = [f"v2  {line}" for line in v2] + [f"v3  {line}" for line in v3]
    assert (ran.status, ran.out.splitlines(), ran.err) == (0, expected, "")


def test_a_wrong_password_tells_nothing(guarded: Server) -> None:
    ran = run(guarded, "-u", "root:no", "why", "/app/port", "--user", "ann")
    assert ran.status == 4
    assert "ops" not in ran.out


def test_without_auth_everybody_may(server: Server) -> None:
    ran = run(server, "why", "/app/port", "--user", "ann")
    everybody = "yes  auth is off, so everybody may do everything"
    assert (ran.status, ran.out) == (0, f"v2  {everybody}\nv3  {everybody}\n")
