"""Tests of POST /vard/history, which returns the changes to a v2 or v3 key."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from tests.e2e.history.queries import changes_of, query_history, values_at
from tests.e2e.ui.steps import call_v3, put_v3
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v2 import write
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until
from vard_http._backup.archive_content import read_backup
from vard_http._protobuf.messages import CompactionRequest, Headed, PutRequest
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2_history import KeyHistoryApplier
from vard_http._storage import Identity, open_storage
from vard_http.client import Client


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as started:
        yield started


@pytest.fixture(scope="module")
def client(server: Server) -> Iterator[Client]:
    with Client([server.endpoint.client_url]) as made:
        yield made


@pytest.mark.ci
def test_v2_changes_are_listed_newest_first(server: Server, client: Client) -> None:
    start_ms = time.time() * 1000
    client.set("/a/flag", "on")
    client.set("/a/flag", "off", prev_value="on")
    client.delete("/a/flag")
    last = client.set("/a/flag", "new")
    assert changes_of(server, b"/a/flag", 2) == [
        ("set", b"new"),
        ("delete", None),
        ("compareAndSwap", b"off"),
        ("set", b"on"),
    ]
    newest = query_history(server, b"/a/flag", 2)["changes"][0]
    assert newest["revision"] == last.node.modified_index
    assert newest["by"] == "127.0.0.1"
    assert start_ms - 1000 < newest["at"] < time.time() * 1000 + 1000


def test_a_ttl_refresh_is_not_a_change(server: Server, client: Client) -> None:
    client.set("/kept", "1", ttl=100)
    client.refresh("/kept", ttl=200)
    assert changes_of(server, b"/kept", 2) == [("set", b"1")]
    assert query_history(server, b"/kept", 2)["changes"][0]["at"] > 0


def test_deleting_a_directory_records_a_change_for_each_key(server: Server, client: Client) -> None:
    client.set("/gone/deep/a", "1")
    before = client.set("/gone/b", "2").node.modified_index
    client.delete("/gone", recursive=True)
    assert changes_of(server, b"/gone/deep/a", 2) == [("delete", None), ("set", b"1")]
    assert values_at(server, b"/gone", 2, then=before, below=True) == {
        b"/gone/deep/a": b"1",
        b"/gone/b": b"2",
    }


@pytest.mark.ci
def test_a_directory_can_be_read_at_an_earlier_index(server: Server, client: Client) -> None:
    client.set("/d/same", "1")
    client.set("/d/changed", "1")
    at = client.set("/d-near", "1").node.modified_index
    client.set("/d/changed", "2")
    client.set("/d/changed", "3")
    client.set("/d/added", "1")
    client.set("/d-near", "2")
    assert values_at(server, b"/d", 2, then=at, below=True) == {
        b"/d/changed": b"1",
        b"/d/added": None,
    }


@pytest.mark.smoke
def test_v3_compaction_preserves_the_history(server: Server) -> None:
    for value in (b"1", b"2"):
        put_v3(server, b"v3", value)
    call_v3(server, "kv/deleterange", {"key": b"v3"})
    put_v3(server, b"v3", b"3")
    changes = query_history(server, b"v3", 3)["changes"]
    expected = [("put", b"3"), ("delete", None), ("put", b"2"), ("put", b"1")]
    assert changes_of(server, b"v3", 3) == expected
    first = changes[-1]["revision"]
    newest = changes[0]["revision"]
    earlier = [values_at(server, b"v3", 3, then=first + offset) for offset in range(4)]
    assert earlier == [{b"v3": b"1"}, {b"v3": b"2"}, {b"v3": None}, {}]
    call_v3(server, "kv/compaction", {"revision": newest, "physical": True})
    put_v3(server, b"v3", b"4")
    assert changes_of(server, b"v3", 3) == [("put", b"4"), *expected]
    assert [values_at(server, b"v3", 3, then=first + offset) for offset in range(3)] == earlier[:3]
    assert changes_of(server, b"v3", 3, before=newest) == expected[1:]


def test_a_backup_taken_under_load_includes_the_history(
    server: Server, client: Client, tmp_path: Path
) -> None:
    client.set("/saved", "1")
    written = threading.Event()

    def write() -> None:
        with Client(server.endpoint.client_url) as other:
            while not written.is_set():
                other.set("/busy", "x")

    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(write) for _ in range(4)]
        try:
            run("backup", f"--endpoints={server.endpoint.client_url}", tmp_path / "backup")
        finally:
            written.set()
        for future in futures:
            future.result()
    with closing(open_storage(tmp_path / "data", Identity(1, 1, "n"))) as storage:
        machine = ServerMachine((V3Applier(storage.revisions), KeyHistoryApplier(storage.history)))
        machine.restore(read_backup(tmp_path / "backup").chunks())
        history = storage.history
        keys = {change.key for span in history.spans() for change in history.read(span)}
    assert b"/saved" in keys


def test_the_size_of_earlier_values_is_limited_even_before_a_compaction():
    with start_server("vard") as server, Rpc(server) as rpc:
        for value in (bytes(1 << 20), b"new"):
            for number in range(33):
                put = PutRequest(key=b"large/%d" % number, value=value)
                rpc.call("KV/Put", put, Headed)
        body = msgspec.json.encode({"key": b"large/", "below": True, "then": 34})
        with server.connect() as connection:
            response = connection.request("POST", "/vard/history", {}, body)
        assert (response.status, b"Too much has changed" in response.body) == (404, True)


def test_old_values_expire_without_a_further_write_or_compaction():
    with start_server("vard", ["--history-retention=2s"]) as server, Rpc(server) as rpc:
        for value in ("old", "new"):
            index = write(server, "k", value)
            put = rpc.call("KV/Put", PutRequest(b"/k", value.encode()), Headed)
        rpc.call("KV/Compact", CompactionRequest(put.header.revision), Headed)

        def values():
            return {value for api in (2, 3) for _, value in changes_of(server, b"/k", api)}

        wait_until(lambda: values() == {b"new"}, "the old values have expired")
        with pytest.raises(AssertionError, match="does not go back that far"):
            values_at(server, b"/k", 2, then=index - 1)
        assert values_at(server, b"/k", 2, then=index) == {}
