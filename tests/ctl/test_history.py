"""`vardctl history`, `diff` and `restore`: who changed a key, what it was, and that put back."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterator

import pytest

from tests.ctl.in_process import run
from tests.harness.processes import Server, start_server
from tests.packaging.distributions import ROOT
from tests.ui.steps import put_v3
from vard_http.client import Client, v3


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    with Client(server.endpoint.client_url) as client:
        yield client


def test_the_changes_of_a_key_are_listed_the_last_first(server: Server, client: Client) -> None:
    indexes = [client.set("/list", value).node.modified_index for value in ("a", "b\nc")]
    client.delete("/list")
    ran = run(server, "history", "/list")
    lines = [re.split("  +", line) for line in ran.out.splitlines()]
    assert lines[0] == ["INDEX", "WHEN", "BY", "CHANGE", "VALUE"]
    assert [line[2:] for line in lines[1:]] == [
        ["127.0.0.1", "delete"],
        ["127.0.0.1", "set", r"b\nc"],
        ["127.0.0.1", "set", "a"],
    ]
    assert [int(line[0]) for line in lines[:1:-1]] == indexes
    told = run(server, "-o", "json", "history", "-n", "2", "list").out.splitlines()
    assert [json.loads(line)["value"] for line in told] == [None, "b\nc"]


def test_the_page_prints_what_is_printed() -> None:
    text = (ROOT / "docs/vardctl.md").read_text()
    section = text.partition("\n### history, diff, restore\n")[2].partition("\n## ")[0]
    shown = re.findall(r"^    \$ vardctl (.*)\n((?:    [^$].*\n)*)", section, re.MULTILINE)
    assert len(shown) == 5
    moment = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d")
    with start_server("vard") as fresh:
        for command, answer in shown:
            printed = run(fresh, *command.split()).out
            assert moment.sub("", printed) == moment.sub("", textwrap.dedent(answer)), command


def test_a_key_that_is_put_back_keeps_its_ttl(server: Server, client: Client) -> None:
    good = client.set("/brief", "good", ttl=1000).node.modified_index
    client.set("/brief", "bad", ttl=1000)
    run(server, "restore", "--yes", f"/brief@{good}")
    node = client.get("/brief").node
    assert (node.value, bool(node.ttl)) == ("good", True)


def test_an_old_value_is_put_back_once_it_was_shown(server: Server, client: Client) -> None:
    good = client.set("/port", "80\n").node.modified_index
    client.set("/port", "81\n")
    shown = f"--- /port@now\n+++ /port@{good}\n@@ -1,2 +1,2 @@\n-81\n+80\n \n"
    assert run(server, "restore", "--dry-run", f"/port@{good}").out == shown
    refused = run(server, "restore", f"/port@{good}")
    assert (refused.status, client.get("/port").node.value) == (1, "81\n")
    assert run(server, "restore", "--yes", f"/port@{good}").out == shown
    assert client.get("/port").node.value == "80\n"
    assert run(server, "diff", f"/port@{good}").out == ""


def test_a_removed_directory_comes_back(server: Server, client: Client) -> None:
    client.set("/app/a/b", "1")
    last = client.set("/app/c", "2").node.modified_index
    client.delete("/app", recursive=True)
    client.set("/app/new", "3")
    assert run(server, "restore", "-y", f"/app@{last}").status == 0
    names = {node.key for node in client.get("/app", recursive=True).node.nodes}
    assert names == {"/app/a", "/app/c"}
    assert client.get("/app/a/b").node.value == "1"


def test_a_key_of_v3_is_put_back(server: Server) -> None:
    for value in (b"1", b"2"):
        put_v3(server, b"k", value)
    told = run(server, "history", "--v3", "k").out.splitlines()
    first = told[-1].split()[0]
    assert run(server, "restore", "--v3", "-y", f"k@{first}").status == 0
    assert run(server, "history", "--v3", "k").out.splitlines()[1].endswith("put     1")


def test_keys_of_v3_below_a_slash_are_put_back_together(server: Server) -> None:
    with v3.Client(server.endpoint.client_url) as client:
        then = client.put("app/a", "1")
        for key in ("app/a", "app/b", "apple"):
            client.put(key, "2")
        assert run(server, "restore", "--v3", "-y", f"app/@{then}").status == 0
        assert {kv.name: kv.text for kv in client.range("app")} == {"app/a": "1", "apple": "2"}


@pytest.mark.parametrize("moment", ["/a", "/a@", "/a@soon", "@5"])
def test_a_moment_that_is_none_is_refused(server: Server, moment: str) -> None:
    assert run(server, "diff", moment).status == 1


def test_of_a_key_that_never_was_nothing_is_known(server: Server) -> None:
    ran = run(server, "history", "/never")
    assert (ran.status, ran.err) == (4, "Error:  nothing is known of /never\n")
