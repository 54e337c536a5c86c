"""POST /vard/history: what was done to a key of either API, by whom, and what it was before."""

from __future__ import annotations

import base64
import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.harness.processes import Server, start_server
from tests.harness.rpc import Rpc
from tests.ui.steps import call_v3, put_v3
from vard_http.backup.archive import back_up_member, read_backup
from vard_http.client import Client
from vard_http.statemachine import ServerMachine
from vard_http.statemachine.key_history import HistoryApplier
from vard_http.storage import Identity, open_storage
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.pb.messages import Headed, PutRequest


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as started:
        yield started


@pytest.fixture(scope="module")
def client(server: Server) -> Iterator[Client]:
    with Client([server.endpoint.client_url]) as made:
        yield made


def ask(server: Server, key: bytes, api: int, **more: object) -> Any:
    body = msgspec.json.encode({"key": key, "api": api, **more})
    with server.connect() as connection:
        answer = connection.request("POST", "/vard/history", {}, body)
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def past(server: Server, key: bytes, api: int, **more: object) -> list[tuple[str, bytes | None]]:
    """Each change as its kind and the value after it."""
    return [
        (one["action"], None if "deleted" in one else base64.b64decode(one["value"]))
        for one in ask(server, key, api, **more)["changes"]
    ]


def then(server: Server, key: bytes, api: int, **more: object) -> dict[bytes, bytes | None]:
    return {
        base64.b64decode(one["key"]): one["value"] and base64.b64decode(one["value"])
        for one in ask(server, key, api, **more)["keys"]
    }


def test_the_past_of_a_key_of_v2_is_told_the_last_change_first(
    server: Server, client: Client
) -> None:
    begun = time.time() * 1000
    client.set("/a/flag", "on")
    client.set("/a/flag", "off", prev_value="on")
    client.delete("/a/flag")
    last = client.set("/a/flag", "new")
    assert past(server, b"/a/flag", 2) == [
        ("set", b"new"),
        ("delete", None),
        ("compareAndSwap", b"off"),
        ("set", b"on"),
    ]
    newest = ask(server, b"/a/flag", 2)["changes"][0]
    assert newest["revision"] == last.node.modified_index
    assert newest["by"] == "127.0.0.1"
    assert begun - 1000 < newest["at"] < begun + 600_000


def test_a_new_ttl_alone_is_no_change(server: Server, client: Client) -> None:
    client.set("/kept", "1", ttl=100)
    client.refresh("/kept", ttl=200)
    assert past(server, b"/kept", 2) == [("set", b"1")]
    assert ask(server, b"/kept", 2)["changes"][0]["at"] > 0


def test_of_a_removed_directory_each_key_is_known(server: Server, client: Client) -> None:
    client.set("/gone/deep/a", "1")
    before = client.set("/gone/b", "2").node.modified_index
    client.delete("/gone", recursive=True)
    assert past(server, b"/gone/deep/a", 2) == [("delete", None), ("set", b"1")]
    assert then(server, b"/gone", 2, then=before, below=True) == {
        b"/gone/deep/a": b"1",
        b"/gone/b": b"2",
    }


def test_a_directory_is_told_as_it_was(server: Server, client: Client) -> None:
    client.set("/d/same", "1")
    client.set("/d/changed", "1")
    at = client.set("/d-near", "1").node.modified_index
    client.set("/d/changed", "2")
    client.set("/d/changed", "3")
    client.set("/d/added", "1")
    client.set("/d-near", "2")
    assert then(server, b"/d", 2, then=at, below=True) == {b"/d/changed": b"1", b"/d/added": None}


def test_a_compaction_of_v3_takes_nothing_from_the_past(server: Server) -> None:
    for value in (b"1", b"2"):
        put_v3(server, b"v3", value)
    call_v3(server, "kv/deleterange", {"key": b"v3"})
    put_v3(server, b"v3", b"3")
    told = ask(server, b"v3", 3)["changes"]
    expected = [("put", b"3"), ("delete", None), ("put", b"2"), ("put", b"1")]
    assert past(server, b"v3", 3) == expected
    first, newest = told[-1]["revision"], told[0]["revision"]
    was = [then(server, b"v3", 3, then=first + one) for one in range(4)]
    assert was == [{b"v3": b"1"}, {b"v3": b"2"}, {b"v3": None}, {}]
    call_v3(server, "kv/compaction", {"revision": newest, "physical": True})
    put_v3(server, b"v3", b"4")
    assert past(server, b"v3", 3) == [("put", b"4"), *expected]
    assert [then(server, b"v3", 3, then=first + one) for one in range(3)] == was[:3]
    assert past(server, b"v3", 3, before=newest) == expected[1:]


def test_a_backup_has_it_though_others_write(
    server: Server, client: Client, tmp_path: Path
) -> None:
    client.set("/saved", "1")
    written = threading.Event()

    def write() -> None:
        with Client(server.endpoint.client_url) as other:
            while not written.is_set():
                other.set("/busy", "x")

    with ThreadPoolExecutor() as pool:
        writing = [pool.submit(write) for _ in range(4)]
        try:
            back_up_member(client, tmp_path / "backup", lambda _: None)
        finally:
            written.set()
        for each in writing:
            each.result()
    with closing(open_storage(tmp_path / "data", Identity(1, 1, "n"))) as storage:
        machine = ServerMachine((V3Applier(storage.revisions), HistoryApplier(storage.history)))
        machine.restore(read_backup(tmp_path / "backup").chunks())
        kept = storage.history
        keys = {change.key for span in kept.spans() for change in kept.read(span)}
    assert b"/saved" in keys


def test_the_values_of_an_earlier_moment_are_bounded_also_before_a_compaction():
    with start_server("vard") as server, Rpc(server) as rpc:
        for value in (bytes(1 << 20), b"new"):
            for number in range(33):
                put = PutRequest(key=b"large/%d" % number, value=value)
                rpc.call("KV/Put", put, Headed)
        body = msgspec.json.encode({"key": b"large/", "below": True, "then": 34})
        with server.connect() as connection:
            answer = connection.request("POST", "/vard/history", {}, body)
        assert (answer.status, b"Too much has changed" in answer.body) == (404, True)
