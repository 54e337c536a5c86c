"""Tests that run `vardctl history`, `diff` and `undo` against a real member."""

import json
import re
import textwrap
from collections.abc import Iterator

import pytest

from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.paths import DOCS
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.standby import CHECK_ERRORS, url_of
from tests.harness.waiting import wait_until
from vard_http import embed
from vard_http._statemachine.key_history import Change
from vard_http.client import Client, v3


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    with Client(server.endpoint.client_url) as client:
        yield client


@pytest.mark.ci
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
    text = (DOCS / "guides/history.md").read_text()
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


@pytest.mark.ci
def test_restore_preserves_the_ttl(server: Server, client: Client) -> None:
    good = client.set("/brief", "good", ttl=1000).node.modified_index
    client.set("/brief", "bad", ttl=1000)
    run(server, "undo", "--yes", f"/brief@{good}")
    node = client.get("/brief").node
    assert (node.value, bool(node.ttl)) == ("good", True)


def test_restore_shows_the_diff_and_needs_confirmation(server: Server, client: Client) -> None:
    good = client.set("/port", "80\n").node.modified_index
    client.set("/port", "81\n")
    diff = f"--- /port@now\n+++ /port@{good}\n@@ -1,2 +1,2 @@\n-81\n+80\n \n"
    assert run(server, "undo", "--dry-run", f"/port@{good}").out == diff
    rejected = run(server, "undo", f"/port@{good}")
    assert (rejected.status, client.get("/port").node.value) == (1, "81\n")
    assert run(server, "undo", "--yes", f"/port@{good}").out == diff
    assert client.get("/port").node.value == "80\n"
    assert run(server, "diff", f"/port@{good}").out == ""


@pytest.mark.ci
def test_restore_recreates_a_deleted_directory(server: Server, client: Client) -> None:
    client.set("/app/a/b", "1")
    last = client.set("/app/c", "2").node.modified_index
    client.delete("/app", recursive=True)
    client.set("/app/new", "3")
    assert run(server, "undo", "-y", f"/app@{last}").status == 0
    names = {node.key for node in client.get("/app", recursive=True).node.nodes}
    assert names == {"/app/a", "/app/c"}
    assert client.get("/app/a/b").node.value == "1"


def test_restore_resets_a_v3_key(server: Server) -> None:
    with v3.Client(server.endpoint.client_url) as client:
        client.put("k", "1")
        client.put("k", "2")
    output = run(server, "history", "--v3", "k").out.splitlines()
    first = output[-1].split()[0]
    assert run(server, "undo", "--v3", "-y", f"k@{first}").status == 0
    assert run(server, "history", "--v3", "k").out.splitlines()[1].endswith("put     1")


def test_restore_treats_a_v3_key_with_a_trailing_slash_as_a_prefix(server: Server) -> None:
    with v3.Client(server.endpoint.client_url) as client:
        then = client.put("app/a", "1")
        for key in ("app/a", "app/b", "apple"):
            client.put(key, "2")
        assert run(server, "undo", "--v3", "-y", f"app/@{then}").status == 0
        assert {kv.name: kv.text for kv in client.range("app")} == {"app/a": "1", "apple": "2"}


@pytest.mark.parametrize("argument", ["/a", "/a@", "/a@soon", "@", "5"])
def test_invalid_key_at_time_is_rejected(server: Server, argument: str) -> None:
    assert run(server, "diff", argument).status == 1


def test_history_of_an_unknown_key_fails(server: Server) -> None:
    result = run(server, "history", "/never")
    assert (result.status, result.err) == (4, "Error:  no history for /never\n")


def test_a_deleted_v2_key_returns_with_its_own_ttl_or_its_directorys(server, client):
    client.set("/ttl/own", "v", ttl=5000)
    for directory in ("/ttl/lost", "/ttl/kept"):
        run(server, "mkdir", "--ttl=3000", directory)
        client.set(f"{directory}/below/early", "v")
        client.set(f"{directory}/below/late", "v")
    then = client.set("/ttl/permanent", "v").node.modified_index
    client.set("/ttl/permanent", "v", ttl=1000)
    for key in ("own", "kept/below/early", "lost/below/early", "lost"):
        client.delete(f"/ttl/{key}", recursive=True)
    assert run(server, "undo", "-y", f"/ttl@{then}").status == 0
    keys = ("own", "lost/below/early", "lost/below/late", "kept/below/early", "permanent")
    ttls = [round(client.get(f"/ttl/{key}").node.ttl or 0, -3) for key in keys]
    assert ttls == [5000, 3000, 3000, 0, 0]


def test_a_v2_key_whose_ttl_has_ended_is_skipped(server, client):
    then = client.set("/ended/lock", "first", ttl=1).node.modified_index
    client.set("/ended/lock", "second", ttl=1)

    def is_gone():
        assert not client.get("/ended").node.nodes

    wait_until(is_gone, stops_raising=CHECK_ERRORS)
    result = run(server, "undo", "-y", f"/ended@{then}")
    assert result.err == "/ended/lock: skipped, because its TTL has ended\n"
    is_gone()


def test_v2_keys_and_directories_that_changed_places_are_restored_or_listed(server, client):
    client.set("/swap/directory/key", "1")
    then = client.set("/swap/key", "2").node.modified_index
    client.delete("/swap", recursive=True)
    client.set("/swap/directory", "3")
    client.set("/swap/key/below", "4")
    assert "+3" in run(server, "diff", f"/swap@{then}").out
    result = run(server, "undo", "-y", f"/swap@{then}")
    assert "/swap/key: skipped, because it is a directory now" in result.err
    assert (result.status, client.get("/swap/directory/key").node.value) == (4, "1")


@pytest.mark.parametrize("root", ["/registry/", "/registry", "/registry/secrets"])
def test_restore_fails_and_names_what_the_history_excludes(server, root):
    with v3.Client(server.endpoint.client_url) as client:
        client.put("/registry/secrets/a", "1")
        then = client.put("/registry/other/a", "1")
        client.delete("/registry/", prefix=True)
        client.compact(client.put("clock", ""))
        result = run(server, "undo", "--v3", "-y", f"{root}@{then}")
        assert result.status == 4
        assert "/registry/secrets/: left out" in result.err
        assert bool(client.get("/registry/other/a")) == ("secrets" not in root)
    assert "/registry/secrets/: left out" in run(server, "diff", "--v3", f"{root}@{then}").err


def test_the_history_of_another_cluster_is_rejected(server):
    with start_server("vard") as other:
        for each in (other, server, server):
            run(each, "put", "--v3", "foreign", "1")
        options = ("--v3", "-y", "--history-from", server.endpoint.client_url)
        assert run(other, "put", "--v3", "own", "1").status == 0
        assert run(other, "undo", *options, "foreign@1").status == 4
        assert run(other, "get", "--v3", "foreign").out == "1\n"


@pytest.mark.ci
@pytest.mark.parametrize("root", ["/registry", "/kubernetes.io"])
@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_the_default_exclusions_fail_a_restore_of_all_keys_only_if_they_are_in_use(api, root):
    with start_server("vard") as server, v3.Client(server.endpoint.client_url) as client:
        for key, status in (("/app", 0), (f"{root}/secrets/a", 4)):
            run(server, "put", api, key, "1")
            client.compact(client.put("clock", ""))
            assert run(server, "undo", api, "-y", "/@1").status == status
        run(server, "put", api, "/r", "1")
        assert run(server, "undo", api, "-y", "/r@1").status == 0


@pytest.mark.ci
@pytest.mark.parametrize(
    "key", ["/registry/secrets", "registry/secrets", "./registry/secrets", "registry", "/"]
)
def test_an_undo_of_excluded_v2_keys_fails_however_they_are_spelt(key):
    with start_server("vard") as server:
        with Client(server.endpoint.client_url) as client:
            index = client.set("/registry/secrets/a", "1").node.modified_index
        run(server, "rm", "--v2", "-r", "/registry")
        result = run(server, "undo", "--v2", "-y", f"{key}@{index}")
        assert (result.status, "--history-exclude" in result.err) == (4, True), result


def test_a_v2_key_keeps_its_ttl_if_an_old_version_has_recorded_the_change(monkeypatch):
    def without_expiry(*fields):
        return Change(*fields[: Change.__struct_fields__.index("expires")])

    monkeypatch.setattr("vard_http._statemachine.v2_history.Change", without_expiry)
    with embed.Server() as server, Client(url_of(server)) as client:
        then = client.set("/lock", "1", ttl=5000).node.modified_index
        client.set("/lock", "2", ttl=5000)
        run_with_environment(["--endpoints", url_of(server), "undo", "-y", f"/lock@{then}"], {})
        node = client.get("/lock").node
        assert (node.value, bool(node.ttl)) == ("1", True)


@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize("command", ["diff", "undo"])
def test_a_moment_in_the_future_is_an_error(server, command, api):
    for when in ("2200-01-01T00:00", "1000000"):
        result = run(server, command, api, f"/future@{when}")
        assert result.status == 4
        assert "is in the future" in result.err


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_restore_that_deletes_says_so_and_names_the_way_back(api):
    with start_server("vard") as fresh:
        run(fresh, "put", api, "/slip/key", "value")
        slip = run(fresh, "undo", api, "-y", "/slip@1")  # Meant as 1h.
        assert "This deletes 1 key that did not exist at revision 1" in slip.err
        (before,) = re.findall(r"present state is (\S+)", slip.err)
        assert run(fresh, "undo", api, "-y", before).status == 0
        assert run(fresh, "get", api, "/slip/key").out == "value\n"
