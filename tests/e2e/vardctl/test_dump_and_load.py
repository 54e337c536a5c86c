"""Tests that run `vardctl dump` and `vardctl load` against a real member."""

import json
import re
import stat
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.e2e.vardctl.dumps import read_document
from tests.harness.clients import v2, v3
from tests.harness.clients.vardctl import run
from tests.harness.proxy import Proxy
from tests.harness.servers.processes import Server, start_server
from vard_http._backup import TransferError, subtree
from vard_http._backup.archive_content import read_nodes
from vard_http._vardctl.apis.subtree import read_subtree
from vard_http.client import Client
from vard_http.client._tree import Tree, TreeEntry, move_subtree

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    """Yields a client, and afterwards empties the store, including hidden nodes."""
    with Client(server.endpoint.client_url) as client:
        yield client
        for path in read_subtree(client, b"/").tree:
            if path.count(b"/") == 1:
                client.delete(path.decode(errors="surrogateescape"), recursive=True)


def _fill(client: Client) -> None:
    client.set("/app/name", "one")
    client.set("/app/lines", "first\nsecond\n")
    client.set("/app/void", "")
    client.set("/app/lease", "x", ttl=500)
    client.set("/app/_hidden/_deeper/key", "secret")
    client.set("/app/bytes \udcff\n?", "\udcfe\x00")
    client.make_directory("/app/empty")
    client.make_directory("/app/fleeting", ttl=600)
    client.set("/app/fleeting/key", "y")


def _stored_tree(client: Client, key: bytes) -> Tree:
    """Returns the subtree without indexes, and with TTLs rounded to the nearest 100 s."""
    return {
        path: TreeEntry(entry.value, None if entry.ttl is None else round(entry.ttl, -2))
        for path, entry in read_subtree(client, key, source="backup").tree.items()
    }


@pytest.mark.smoke
@pytest.mark.parametrize("name", ["dump.json", "dump.yaml"])
def test_subtree_round_trips(server: Server, client: Client, tmp_path: Path, name: str) -> None:
    _fill(client)
    before = _stored_tree(client, b"/app")
    file = tmp_path / name

    dumped = run(server, "dump", "/app", "-o", str(file))
    client.delete("/app", recursive=True)
    loaded = run(server, "load", str(file))

    assert (dumped.status, dumped.err) == (0, f"{file}: 12 nodes of /app\n")
    assert (loaded.status, loaded.out) == (0, "")
    assert loaded.err.endswith("0 to change, 0 to remove, 0 unchanged\n9 done\n")
    assert _stored_tree(client, b"/app") == before
    assert before[b"/app/bytes \xff\n?"] == TreeEntry(b"\xfe\x00")
    assert before[b"/app/lease"].ttl == 500


def test_dump_file_is_readable_only_by_its_owner(
    server: Server, client: Client, tmp_path: Path
) -> None:
    client.set("/app", "x")
    file = tmp_path / "dump"
    run(server, "dump", "/app", "-o", str(file))

    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert read_document(file.read_bytes()).tree[b"/app"].value == b"x"


def test_dump_can_be_piped_to_another_key(server: Server, client: Client) -> None:
    _fill(client)
    dumped = run(server, "dump", "app")
    loaded = run(server, "load", "--to", "/copy/of", stdin=dumped.out.encode())

    assert loaded.status == 0
    assert _stored_tree(client, b"/copy/of") == move_subtree(
        _stored_tree(client, b"/app"), b"/app", b"/copy/of"
    )


def test_dump_from_a_listing_warns_about_missing_data(server: Server, client: Client) -> None:
    _fill(client)
    dumped = run(server, "dump", "/app", "--source", "listing", "--hidden", "/app/_hidden")

    keys = [node["key"] for node in json.loads(dumped.out)["nodes"]]
    assert "/app/_hidden" in keys
    assert "/app/_hidden/_deeper" not in keys
    assert json.loads(dumped.out)["exact"] is False
    assert dumped.err == (
        "The dump is not exact, because a listing was requested: hidden nodes, whose names start"
        " with _, are missing unless named with --hidden\n"
        "1 node holds U+FFFD, which servers show for bytes that are not UTF-8:"
        " /app/bytes \ufffd\\n?\n"
    )


def test_hidden_node_outside_the_subtree_is_rejected(server: Server) -> None:
    result = run(server, "dump", "/app", "--hidden", "/_other")
    assert (result.status, result.err) == (1, "Error:  --hidden /_other is not below /app\n")


def test_tree_draws_a_subtree(server: Server, client: Client) -> None:
    _fill(client)
    drawn = run(server, "tree", "app")

    assert (drawn.status, drawn.err) == (0, "")
    rounded = re.sub(r"ttl (\d+)", lambda ttl: f"ttl {round(int(ttl[1]), -2)}", drawn.out)
    assert rounded == (
        "/app/\n"
        "├── bytes \ufffd\\n? = \ufffd\\x00\n"
        "├── empty/\n"
        "├── fleeting/  (ttl 600s)\n"
        "│   └── key = y\n"
        "├── lease = x  (ttl 500s)\n"
        "├── lines = first\\nsecond\\n\n"
        "├── name = one\n"
        "└── void = \n"
        "\n"
        "2 directories, 6 keys\n"
    )


def test_create_mode_writes_nothing_if_a_node_conflicts(server: Server, client: Client) -> None:
    client.set("/app/a", "1")
    client.set("/app/b", "2")
    dumped = run(server, "dump", "/app").out.encode()
    client.set("/app/a", "other")
    client.delete("/app/b")

    loaded = run(server, "load", stdin=dumped)

    assert loaded.status == 4
    assert loaded.err == (
        "conflict: /app/a has another value\n"
        "1 to create, 0 to change, 0 to remove, 1 unchanged\n"
        "Error:  1 conflict, nothing written; --mode overwrite changes values and TTLs\n"
    )
    assert _stored_tree(client, b"/app") == {
        b"/app": TreeEntry(None),
        b"/app/a": TreeEntry(b"other"),
    }


@pytest.mark.parametrize(
    ("mode", "left"),
    [("overwrite", {b"/app/a", b"/app/d/k", b"/app/d", b"/app/new"}), ("replace", {b"/app/a"})],
)
def test_only_replace_mode_removes_extra_nodes(
    server: Server, client: Client, mode: str, left: set[bytes]
) -> None:
    client.set("/app/a", "1")
    dumped = run(server, "dump", "/app").out.encode()
    client.set("/app/a", "other", ttl=50)
    client.set("/app/new", "x")
    client.set("/app/d/k", "x")

    dry_run = run(server, "load", "--mode", mode, "--dry-run", stdin=dumped)
    assert _stored_tree(client, b"/app")[b"/app/a"].value == b"other"
    loaded = run(server, "load", "--mode", mode, stdin=dumped)

    assert "change /app/a\n" in dry_run.out
    assert ("remove /app/d\n" in dry_run.out) == (mode == "replace")
    assert loaded.status == 0
    assert _stored_tree(client, b"/app") == {
        b"/app": TreeEntry(None),
        **dict.fromkeys(left, TreeEntry(b"x")),
        b"/app/a": TreeEntry(b"1"),
        **({b"/app/d": TreeEntry(None)} if b"/app/d" in left else {}),
    }


def test_replace_keeps_hidden_nodes_if_the_dump_is_inexact(server: Server, client: Client) -> None:
    client.set("/app/a", "1")
    client.set("/app/d/_hidden", "secret")
    dumped = run(server, "dump", "/app", "--source", "listing").out.encode()
    client.set("/app/b", "2")

    loaded = run(server, "load", "--mode", "replace", stdin=dumped)

    assert loaded.status == 0
    assert "Hidden nodes that are not in the file are not removed" in loaded.err
    assert set(_stored_tree(client, b"/app")) == {b"/app", b"/app/a", b"/app/d", b"/app/d/_hidden"}


def test_failed_write_is_reported_and_the_others_succeed(server: Server, client: Client) -> None:
    client.set("/file", "x")
    text = json.dumps(
        {
            "format": "vardctl-dump",
            "version": 1,
            "key": "/",
            "nodes": [{"key": "/fine", "value": "1"}, {"key": "/long", "value": "x" * 11_000_000}],
        }
    )
    loaded = run(server, "load", stdin=text.encode())

    assert loaded.status == 4
    assert "create /long: 210: Invalid POST form (http: POST too large)" in loaded.err
    assert loaded.err.endswith("1 done, 1 failed\n")
    assert client.get("/fine").node.value == "1"


def test_single_key_cannot_be_loaded_as_the_root(server: Server, client: Client) -> None:
    client.set("/one", "x")
    dumped = run(server, "dump", "/one").out.encode()

    loaded = run(server, "load", "--to", "/", stdin=dumped)

    assert (loaded.status, loaded.err) == (
        1,
        "Error:  the file holds one key: --to must name a key\n",
    )


def test_dump_of_a_missing_key_fails(server: Server, client: Client) -> None:
    dumped = run(server, "dump", "/none")

    assert (dumped.status, dumped.out) == (4, "")
    assert dumped.err.startswith("Error:  100: Key not found (/none)")


def test_thousands_of_keys_round_trip(server: Server, client: Client) -> None:
    nodes = [{"key": f"/many/{n % 100:02}/{n:04}", "value": f"value {n}"} for n in range(2_000)]
    head = {"format": "vardctl-dump", "version": 1, "key": "/many"}
    loaded = run(server, "load", stdin=json.dumps({**head, "nodes": nodes}).encode())

    assert loaded.err.endswith("2000 done\n")
    assert len(read_document(run(server, "dump", "/many").out.encode()).tree) == 2_101


def test_unwritable_output_file_is_reported(server: Server, client: Client) -> None:
    client.set("/app", "x")
    result = run(server, "dump", "/app", "-o", "/no/such/directory/file")

    assert (result.status, result.err) == (
        1,
        "Error:  /no/such/directory/file: No such file or directory\n",
    )


@pytest.mark.etcd
def test_etcd_is_dumped_from_a_listing_and_loaded() -> None:
    with start_server("etcd") as server, Client(server.endpoint.client_url) as client:
        _fill(client)
        hidden = ("--hidden", "/app/_hidden/_deeper")
        dumped = run(server, "dump", "/app", "--source", "listing", *hidden)
        loaded = run(server, "load", "--to", "/copy", stdin=dumped.out.encode())
        again = run(server, "load", "--to", "/copy", "--mode", "replace", stdin=dumped.out.encode())

        assert dumped.err.startswith("The dump is not exact")
        assert (loaded.status, loaded.err.splitlines()[-1]) == (0, "9 done")
        assert again.err == (
            "0 to create, 0 to change, 0 to remove, 11 unchanged\n"
            "Hidden nodes that are not in the file are not removed: the server is not vard_http\n"
        )
        assert client.get("/copy/_hidden/_deeper/key").node.value == "secret"


@pytest.mark.etcd
def test_a_dump_that_may_lack_data_fails_and_keeps_the_file(tmp_path: Path) -> None:
    file = tmp_path / "dump.json"
    with start_server("etcd") as server, Client(server.endpoint.client_url) as client:
        client.set("/app/_hidden", "secret")
        client.set("/altered", "\ufffd")
        client.set("/plain", "text")
        assert run(server, "dump", "/plain", "-o", str(file)).status == 0
        earlier = file.read_bytes()
        for key in ("/", "/app", "/altered"):
            refused = run(server, "dump", "--v2", key, "-o", str(file))
            assert refused.status == 1
            assert "give --source listing" in refused.err
        assert file.read_bytes() == earlier


class _CuttingProxy(Proxy):
    """Closes the connection once it has forwarded `room` bytes."""

    room = 0

    async def forward(self, connection, writer, data):
        await super().forward(connection, writer, data[: self.room])
        self.room = max(0, self.room - len(data))
        if not self.room:
            writer.close()


def test_a_dump_fails_over_until_it_has_begun_and_then_fails_without_a_file(
    server: Server, client: Client, tmp_path: Path
) -> None:
    for name in "abcde":
        client.set(f"/app/{name}", "v" * 100_000)
    file = tmp_path / "dump"
    with _CuttingProxy(server.port) as proxy:
        endpoints = f"--endpoints={proxy.url},{server.endpoint.client_url}"
        assert run(server, endpoints, "dump", "/app", "-o", str(file)).status == 0
        whole = file.read_bytes()
        proxy.room = 300_000
        cut = run(server, endpoints, "dump", "/app", "-o", str(file))
    assert len(json.loads(whole)["nodes"]) == 6
    assert (cut.status, file.read_bytes()) == (2, whole)
    assert "the connection ended within the response" in cut.err


def test_load_reads_from_the_next_member_if_a_transfer_breaks(
    server: Server, client: Client
) -> None:
    for name in "abcde":
        client.set(f"/app/{name}", "v" * 100_000)
    file = run(server, "dump", "/app").out.encode()
    with _CuttingProxy(server.port) as proxy:
        proxy.room = 300_000
        endpoints = f"--endpoints={proxy.url},{server.endpoint.client_url}"
        loaded = run(server, "--no-sync", endpoints, "load", stdin=file)
        assert (loaded.status, proxy.room) == (0, 0)
        assert "6 unchanged" in loaded.err
        proxy.room = 300_000
        assert run(server, "--no-sync", f"--endpoints={proxy.url}", "load", stdin=file).status == 2


def test_a_dash_as_the_output_is_standard_output(
    server: Server, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    client.set("/app", "v")

    printed = run(server, "dump", "/app", "-o", "-").out

    assert not list(tmp_path.iterdir())
    assert json.loads(printed)["nodes"] == [{"key": "/app", "value": "v"}]


def test_a_subtree_is_sent_without_the_other_keys_and_is_no_backup(
    server: Server, client: Client
) -> None:
    client.set("/app/name", "one")
    client.set("/other", "v" * 100_000)
    v3.put(server, "other", "v" * 100_000)
    body = v2.get(server, "/vard/backup?v2-subtree=/app").body
    rows, _ = subtree.decode(body)
    assert [row[:2] for row in rows] == [(b"/app", None), (b"/app/name", b"one")]
    for end in range(len(body) - 1):
        with pytest.raises(msgspec.DecodeError):
            subtree.decode(body[:end])
    assert len(body) < 10_000
    with pytest.raises(TransferError):
        read_nodes(body, "the file", b"/app")
