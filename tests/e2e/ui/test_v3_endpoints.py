"""Tests that call the web UI's endpoints for v3 keys and their history, without a browser."""

import base64
import json
import time
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from tests.e2e.ui.steps import call_v3, put_v3
from tests.harness.servers.processes import Server, start_server

pytestmark = pytest.mark.ci

KEY = b"a/\xff"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as started:
        yield started


def post(server: Server, path: str, body: object, token: str = "") -> tuple[int, Any]:
    headers = {"X-Vard-UI": "1"} | ({"Authorization": token} if token else {})
    with server.connect() as connection:
        response = connection.request("POST", f"/ui/{path}", headers, msgspec.json.encode(body))
    return response.status, json.loads(response.body)


def revisions(history: Any) -> list[int]:
    return [change["revision"] for change in history["changes"]]


def test_the_history_of_a_key_lists_the_newest_change_first(server: Server) -> None:
    started_ms = time.time() * 1000
    for value in (b"one", b"v" * 1000):
        put_v3(server, KEY, value)
    call_v3(server, "kv/deleterange", {"key": KEY})
    put_v3(server, KEY, b"again")
    _, history = post(server, "history", {"key": KEY})
    last, deleted, long, _ = history["changes"]
    assert base64.b64decode(last["value"]) == b"again"
    assert (last["version"], long["version"], long["bytes"]) == (1, 2, 1000)
    assert len(base64.b64decode(long["value"])) == 160
    assert deleted["deleted"] is True
    assert last["by"].startswith("127.0.0.1")
    assert started_ms - 1000 < last["at"] < started_ms + 600_000
    _, older = post(server, "history", {"key": KEY, "before": deleted["revision"]})
    assert revisions(older) == revisions(history)[2:]


def test_a_long_history_is_paginated(server: Server) -> None:
    for _ in range(70):
        put_v3(server, b"often", b"")
    found: list[int] = []
    more = True
    before = 1 << 62
    while more:
        _, history = post(server, "history", {"key": b"often", "before": before})
        assert 0 < len(history["changes"]) <= 30
        found += revisions(history)
        more = history["more"]
        before = found[-1]
    assert found == list(range(found[0], found[0] - 70, -1))


def test_the_history_includes_compacted_revisions(server: Server) -> None:
    for value in (b"1", b"2", b"3"):
        put_v3(server, b"compacted", value)
    _, history = post(server, "history", {"key": b"compacted"})
    call_v3(server, "kv/compaction", {"revision": revisions(history)[1]})
    _, now = post(server, "history", {"key": b"compacted"})
    assert revisions(now) == revisions(history)
    assert now["compacted"] == revisions(history)[1]


DEEP = msgspec.Raw(b'{"x":%b%b}' % (b"[" * 5000, b"]" * 5000))


@pytest.mark.parametrize(
    "body", [{}, {"key": 1}, {"key": "?"}, {"key": "YQ==", "before": "x"}, DEEP], ids=range(5)
)
def test_a_malformed_history_request_is_rejected(server: Server, body: object) -> None:
    assert post(server, "history", body)[0] == 400


def test_v3_requests_are_relayed_to_the_json_gateway(server: Server) -> None:
    put_v3(server, b"relayed", b"x")
    request = {"key": b"relayed"}
    status, response = post(server, "v3/kv/range", request)
    assert (status, response) == (200, call_v3(server, "kv/range", request))
    assert post(server, "v3/kv/range", {})[0] == 400


def test_the_history_requires_read_permission(server: Server) -> None:
    put_v3(server, b"secret", b"x")
    root = {"name": "root", "password": "r"}
    for name, body in (
        ("user/add", root),
        ("role/add", {"name": "root"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("user/add", {"name": "ann", "password": "a"}),
        ("enable", {}),
    ):
        call_v3(server, f"auth/{name}", body)
    token = call_v3(server, "auth/authenticate", root)["token"]
    try:
        ann = call_v3(server, "auth/authenticate", {"name": "ann", "password": "a"})["token"]
        for sent_token, status in (("", 400), ("wrong", 401), (ann, 403), (token, 200)):
            assert post(server, "history", {"key": b"secret"}, sent_token)[0] == status
    finally:
        call_v3(server, "auth/disable", {}, token)
