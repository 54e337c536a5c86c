"""Tests that run `vardctl history`, `diff` and `restore` against a real member."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterator

import pytest

from tests.ctl.in_process import run
from tests.harness.processes import Server, start_server
from tests.packaging.distributions import ROOT
from vard_http.client import Client, v3


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    with Client(server.endpoint.client_url) as client:
        yield client


def test_history_lists_changes_newest_first(server: Server, client: Client) -> None:
    indexes = [client.set("/list", value).node.modified_index for value in ("a", "b\nc")]
    client.delete("/list")
    result = run(server, "history", "/list")
    lines = [re.split("  +", line) for line in result.out.splitlines()]
    assert lines[0] == ["INDEX", "WHEN", "BY", "CHANGE", "VALUE"]
    assert [line[2:] for line in lines[1:]] == [
        ["127.0.0.1", "delete"],
        ["127.0.0.1", "set", r"b\nc"],
        ["127.0.0.1", "set", "a"],
    ]
    assert [int(line[0]) for line in lines[:1:-1]] == indexes
    output = run(server, "-o", "json", "history", "-n", "2", "list").out.splitlines()
    assert [json.loads(line)["value"] for line in output] == [None, "b\nc"]


def test_documented_examples_match_the_output() -> None:
    text = (ROOT / "docs/history.md").read_text()
    section = text.partition("\n## Undo a change\n")[2].partition("\n## ")[0]
    examples = re.findall(r"^    \$ vardctl (.*)\n((?:    [^$].*\n)*)", section, re.MULTILINE)
    assert len(examples) == 5
    timestamp = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d")
    with start_server("vard") as fresh:
        for command, expected in examples:
            printed = run(fresh, *command.split()).out
            assert timestamp.sub("", printed) == timestamp.sub("", textwrap.dedent(expected)), (
                command
            )


def test_restore_preserves_the_ttl(server: Server, client: Client) -> None:
    good = client.set("/brief", "good", ttl=1000).node.modified_index
    client.set("/brief", "bad", ttl=1000)
    run(server, "restore", "--yes", f"/brief@{good}")
    node = client.get("/brief").node
    assert (node.value, bool(node.ttl)) == ("good", True)


def test_restore_shows_the_diff_and_needs_confirmation(server: Server, client: Client) -> None:
    good = client.set("/port", "80\n").node.modified_index
    client.set("/port", "81\n")
    diff = f"--- /port@now\n+++ /port@{good}\n@@ -1,2 +1,2 @@\n-81\n+80\n \n"
    assert run(server, "restore", "--dry-run", f"/port@{good}").out == diff
    rejected = run(server, "restore", f"/port@{good}")
    assert (rejected.status, client.get("/port").node.value) == (1, "81\n")
    assert run(server, "restore", "--yes", f"/port@{good}").out == diff
    assert client.get("/port").node.value == "80\n"
    assert run(server, "diff", f"/port@{good}").out == ""


def test_restore_recreates_a_deleted_directory(server: Server, client: Client) -> None:
    client.set("/app/a/b", "1")
    last = client.set("/app/c", "2").node.modified_index
    client.delete("/app", recursive=True)
    client.set("/app/new", "3")
    assert run(server, "restore", "-y", f"/app@{last}").status == 0
    names = {node.key for node in client.get("/app", recursive=True).node.nodes}
    assert names == {"/app/a", "/app/c"}
    assert client.get("/app/a/b").node.value == "1"


def test_restore_resets_a_v3_key(server: Server) -> None:
    with v3.Client(server.endpoint.client_url) as client:
        client.put("k", "1")
        client.put("k", "2")
    output = run(server, "history", "--v3", "k").out.splitlines()
    first = output[-1].split()[0]
    assert run(server, "restore", "--v3", "-y", f"k@{first}").status == 0
    assert run(server, "history", "--v3", "k").out.splitlines()[1].endswith("put     1")


def test_restore_treats_a_v3_key_with_a_trailing_slash_as_a_prefix(server: Server) -> None:
    with v3.Client(server.endpoint.client_url) as client:
        then = client.put("app/a", "1")
        for key in ("app/a", "app/b", "apple"):
            client.put(key, "2")
        assert run(server, "restore", "--v3", "-y", f"app/@{then}").status == 0
        assert {kv.name: kv.text for kv in client.range("app")} == {"app/a": "1", "apple": "2"}


@pytest.mark.parametrize("argument", ["/a", "/a@", "/a@soon", "@5"])
def test_invalid_key_at_time_is_rejected(server: Server, argument: str) -> None:
    assert run(server, "diff", argument).status == 1


def test_history_of_an_unknown_key_fails(server: Server) -> None:
    result = run(server, "history", "/never")
    assert (result.status, result.err) == (4, "Error:  no history for /never\n")
