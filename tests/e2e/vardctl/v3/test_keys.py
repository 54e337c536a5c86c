"""The commands that read and write v3 keys, and how the API is chosen."""

import base64
import json

import pytest
from click.shell_completion import BashComplete

from tests.e2e.vardctl.child_process import PtyProcess
from tests.harness.clients.vardctl import RunResult
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl import main

pytestmark = pytest.mark.ci

BINARY = b"k8s\x00\n\x1b[2J\xff\\x41\r\nold"


@pytest.fixture
def app(client):
    for key in ("/app", "/app/db/host", "/app/db/port", "/app/name", "/apple", "top"):
        client.put(key, "v")


def test_a_key_is_written_read_and_removed(vardctl, client):
    assert vardctl("put --v3 greeting hello") == RunResult(0, "hello\n", "")
    assert client.get("greeting").value == b"hello"
    assert vardctl("get greeting --v3") == RunResult(0, "hello\n", "")
    assert vardctl("rm --v3 greeting") == RunResult(0, "PrevNode.Value: hello\n", "")
    for command in ("get", "rm", "rm -r", "ls", "tree", "dump", "get --prefix"):
        result = vardctl(f"{command} --v3 greeting")
        assert result.status == 4
        assert result.err.startswith("Error:  100: Key not found (greeting)")


@pytest.mark.parametrize("command", ["get", "rm", "ls", "tree", "dump"])
def test_a_miss_in_v2_says_that_v3_has_the_key(vardctl, client, command):
    client.put("greeting", "hello")
    result = vardctl(f"{command} greeting")
    assert result.status == 4
    assert result.err.endswith("\nv3 has the key greeting: use --v3\n")
    assert "v3" not in vardctl(f"{command} other").err


def test_an_empty_v2_says_that_v3_has_keys(vardctl, server, client):
    client.put("greeting", "hello")
    assert vardctl("dump --v2 --source listing").err.endswith("\nv3 has keys: use --v3\n")
    assert vardctl("ls") == RunResult(
        0, "", "There are no keys here in v2\nv3 has keys: use --v3\n"
    )
    with PtyProcess(server, "ls") as process:
        process.wait_for_line("v3 has keys: use --v3")


def test_a_variable_or_a_context_makes_v3_the_default(vardctl, client):
    client.put("k", "three")
    assert vardctl("get k", VARDCTL_API="3").out == "three\n"
    assert vardctl("--v3 get k").out == "three\n"
    assert vardctl("get --v2 k", VARDCTL_API="3").status == 4
    assert vardctl("get k", ETCDCTL_API="3").status == 1
    assert vardctl("context save --v3 kube").status == 0
    assert vardctl("--context kube get k").out == "three\n"
    assert vardctl("--context kube --v2 get k").status == 4
    assert vardctl("--context kube get --v2 k").status == 4


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("get --v2 --v3 k", "exclude each other"),
        ("get --prefix k", "--prefix needs the v3 API"),
        ("mkdir --v3 d", "needs the v2 API"),
        ("rm --v3 a z", "unexpected argument z"),
        ("put --v3 '' v", "key required"),
        ("put --v3 --lease xyz k v", "hexadecimal"),
    ],
)
def test_invalid_arguments_are_rejected(vardctl, line, message):
    result = vardctl(line)
    assert result.status == 1
    assert message in result.err


def test_an_unmet_condition_writes_nothing_and_leaves_no_lease(vardctl, client):
    revision = client.put("k", "1")
    for line, code in [
        ("mk --v3 --ttl 60 k 2", 105),
        ("update --v3 none 2", 100),
        ("set --v3 --swap-with-value 0 k 2", 101),
        (f"rm --v3 --with-index {revision + 1} k", 101),
    ]:
        result = vardctl(line)
        assert (result.status, result.err[:11]) == (4, f"Error:  {code}")
    assert ([kv.value for kv in client.range("")], client.leases()) == ([b"1"], [])
    assert vardctl(f"set --v3 --swap-with-value 1 --swap-with-index {revision} k 2").status == 0


def test_json_has_the_lease_and_encodes_binary_values(vardctl, client):
    written = json.loads(vardctl("-o json put --v3 --ttl 600 k", stdin=BINARY).out)["node"]
    node = json.loads(vardctl("-o json get --v3 k").out)["node"]
    assert base64.b64decode(node["value_base64"]) == BINARY
    assert int(node["lease"], 16) == client.get("k").lease
    assert 0 < node["ttl"] <= 600
    assert node["modifiedIndex"] == written["modifiedIndex"] == client.get("k").revision


@pytest.mark.usefixtures("app")
def test_slashes_are_listed_as_directories_across_pages(vardctl, monkeypatch):
    monkeypatch.setattr("vard_http._vardctl.apis.v3.ranges._MAX_PAGE_KEYS", 1)
    assert vardctl("ls --v3").out.split() == ["/", "top"]
    assert vardctl("ls --v3 /").out.split() == ["/app", "/app/", "/apple"]
    assert vardctl("ls --v3 /app/").out.split() == ["/app/db/", "/app/name"]
    assert vardctl("ls --v3 -r /app/db").out.split() == ["/app/db/host", "/app/db/port"]


@pytest.mark.usefixtures("app")
def test_tree_draws_keys_that_are_also_directories(vardctl):
    assert vardctl("tree --v3 --no-values").out.splitlines() == [
        "(all keys)",
        "├── /",
        "│   ├── app",
        "│   ├── app/",
        "│   │   ├── db/",
        "│   │   │   ├── host",
        "│   │   │   └── port",
        "│   │   └── name",
        "│   └── apple",
        "└── top",
        "",
        "3 directories, 6 keys",
    ]
    assert vardctl("tree --v3 -L 1 /app").out.splitlines()[:3] == [
        "/app = v",
        "├── db/  (2 below)",
        "└── name = v",
    ]


@pytest.mark.usefixtures("app")
def test_a_recursive_removal_spares_similar_names_and_the_root(vardctl, client):
    assert vardctl("rm --v3 -r /").status == 4
    assert vardctl("rm --v3 -r /app") == RunResult(0, "", "4 keys deleted\n")
    assert [kv.name for kv in client.range("")] == ["/apple", "top"]
    assert vardctl("rm --v3 --prefix /app").err == "1 key deleted\n"


def test_watch_reports_the_first_change_in_the_subtree(vardctl, client):
    start = client.put("app/k", "old")
    client.put("apple", "other")
    client.delete("app/k")
    result = vardctl(f"watch --v3 -r --after-index {start} app")
    assert result.out == "[delete] app/k\nPrevNode.Value: old\n"


@pytest.mark.usefixtures("app")
def test_keys_are_completed(server, monkeypatch):
    monkeypatch.setenv("VARDCTL_ENDPOINTS", server.endpoint.client_url)
    monkeypatch.setattr("vard_http._vardctl.completion.COMPLETION_TIMEOUT_SECONDS", TIMEOUT_SECONDS)
    bash = BashComplete(main.vardctl, {}, "vardctl", "_VARDCTL_COMPLETE")
    for words in (["get", "--v3"], ["--v3", "tree"]):
        items = bash.get_completions(words, "/app/d")
        assert [item.value for item in items] == ["/app/db/host", "/app/db/port"]


def test_a_binary_value_is_escaped_on_a_terminal(server, client):
    client.put("k", b"\x1b[2J\xff")
    with PtyProcess(server, "get", "--v3", "k") as process:
        assert process.wait_for_line(r"\\x1b.*") == r"\x1b[2J\xff"


def test_edit_preserves_the_bytes_of_a_binary_value(vardctl, client):
    client.put(b"k\xff", BINARY)
    result = vardctl("edit --v3 k\udcff", EDITOR="sed -i s/old/new/")
    assert result.status == 0
    assert client.get(b"k\xff").value == BINARY.replace(b"old", b"new")


def test_history_diff_and_restore_work_with_the_revisions_of_either_server(vardctl, client):
    first = client.put("past/a", "1")
    client.put("past/a", "2")
    client.put("past/b", "new")
    changes = vardctl("-o json history --v3 past/a").out.splitlines()
    assert [json.loads(line)["value"] for line in changes] == ["2", "1"]
    assert "-1\n+2\n" in vardctl(f"diff --v3 past/@{first}").out
    assert vardctl(f"undo --v3 --yes past/@{first}").status == 0
    assert [(kv.key, kv.value) for kv in client.range("")] == [(b"past/a", b"1")]
