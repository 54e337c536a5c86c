"""What the page asks about keys of v3, of one member."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from tests.harness.processes import Server, start_server
from tests.ui.steps import call_v3, put_v3

KEY = b"a/\xff"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as started:
        yield started


def ask(server: Server, path: str, body: object, token: str = "") -> tuple[int, Any]:
    sent = {"X-Vard-UI": "1"} | ({"Authorization": token} if token else {})
    with server.connect() as connection:
        answer = connection.request("POST", f"/ui/{path}", sent, msgspec.json.encode(body))
    return answer.status, json.loads(answer.body)


def revisions(told: Any) -> list[int]:
    return [change["revision"] for change in told["changes"]]


def test_the_past_of_a_key_is_told_the_last_change_first(server: Server) -> None:
    begun = time.time() * 1000
    for value in (b"one", b"v" * 1000):
        put_v3(server, KEY, value)
    call_v3(server, "kv/deleterange", {"key": KEY})
    put_v3(server, KEY, b"again")
    _, told = ask(server, "history", {"key": KEY})
    last, deleted, long, _ = told["changes"]
    assert base64.b64decode(last["value"]) == b"again"
    assert (last["version"], long["version"], long["bytes"]) == (1, 2, 1000)
    assert len(base64.b64decode(long["value"])) == 160
    assert deleted["deleted"] is True
    assert last["by"].startswith("127.0.0.1")
    assert begun - 1000 < last["at"] < begun + 600_000
    _, older = ask(server, "history", {"key": KEY, "before": deleted["revision"]})
    assert revisions(older) == revisions(told)[2:]


def test_a_long_past_comes_a_page_at_a_time(server: Server) -> None:
    for _ in range(70):
        put_v3(server, b"often", b"")
    found: list[int] = []
    more, before = True, 1 << 62
    while more:
        _, told = ask(server, "history", {"key": b"often", "before": before})
        assert 0 < len(told["changes"]) <= 30
        found += revisions(told)
        more, before = told["more"], found[-1]
    assert found == list(range(found[0], found[0] - 70, -1))


def test_what_is_compacted_away_is_told_too(server: Server) -> None:
    for value in (b"1", b"2", b"3"):
        put_v3(server, b"compacted", value)
    _, told = ask(server, "history", {"key": b"compacted"})
    call_v3(server, "kv/compaction", {"revision": revisions(told)[1]})
    _, now = ask(server, "history", {"key": b"compacted"})
    assert revisions(now) == revisions(told)
    assert now["compacted"] == revisions(told)[1]


DEEP = msgspec.Raw(b'{"x":%b%b}' % (b"[" * 5000, b"]" * 5000))


@pytest.mark.parametrize(
    "body", [{}, {"key": 1}, {"key": "?"}, {"key": "YQ==", "before": "x"}, DEEP], ids=range(5)
)
def test_a_question_that_makes_no_sense_is_refused(server: Server, body: object) -> None:
    assert ask(server, "history", body)[0] == 400


def test_the_gateway_answers_below_the_page_as_it_does_itself(server: Server) -> None:
    put_v3(server, b"relayed", b"x")
    request = {"key": b"relayed"}
    status, answer = ask(server, "v3/kv/range", request)
    assert (status, answer) == (200, call_v3(server, "kv/range", request))
    assert ask(server, "v3/kv/range", {})[0] == 400


def test_who_may_not_read_a_key_is_not_told_its_past(server: Server) -> None:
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
        for shown, status in (("", 400), ("wrong", 401), (ann, 403), (token, 200)):
            assert ask(server, "history", {"key": b"secret"}, shown)[0] == status
    finally:
        call_v3(server, "auth/disable", {}, token)
