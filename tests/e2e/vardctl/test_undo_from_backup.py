"""`vardctl undo --from` takes the old values from a backup."""

import json
import tracemalloc

import pytest

from tests.harness.clients import v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.v2 import get, read_events, value_of, write
from tests.harness.clients.vardctl import run
from tests.harness.clients.wire import open_watch
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until


def succeeds(server, *arguments):
    result = run(server, *map(str, arguments))
    assert result.status == 0, result
    return result


@pytest.mark.ci
def test_only_the_selected_keys_return_and_watchers_see_that(tmp_path):
    file = tmp_path / "backup"
    with start_server("vard") as server:
        for key in ("app/changed", "app/_deleted", "apple"):
            write(server, key, "old")
            v3.put(server, f"/{key}", "old")
        write(server, "app/empty", "", dir="true")
        write(server, "app/expiring", "old", ttl=1000)
        succeeds(server, "backup", file)
        for api in ("--v2", "--v3"):
            succeeds(server, "rm", api, "-r", "/app")
            for key in ("/app/changed", "/app/new", "/apple"):
                succeeds(server, "set", api, key, "new")
        watch = open_watch(server.port, "/v2/keys/app/changed?wait=true")
        watch.wait_head()
        undo = ("undo", f"--from={file}", "/app")

        assert "give --v2 or --v3" in run(server, *undo, "--yes").err
        assert "--at WHEN" in run(server, *undo[:2], "--v2", "/app@1m").err
        for api in ("--v2", "--v3"):
            assert "use --yes" in run(server, *undo, api).err
            succeeds(server, *undo, api, "--yes")
            assert "Nothing to undo" in succeeds(server, *undo, api).err
            for key, value in (
                ("/app/changed", "old"),
                ("/app/_deleted", "old"),
                ("/apple", "new"),
            ):
                assert succeeds(server, "get", api, key).out == f"{value}\n"
            assert run(server, "get", api, "/app/new").status
        assert read_events(watch, 1)[0]["node"]["value"] == "old"
        assert json.loads(get(server, "/v2/keys/app/empty").body)["node"]["dir"]
        assert 0 < json.loads(get(server, "/v2/keys/app/expiring").body)["node"]["ttl"] <= 1000


@pytest.mark.parametrize("source", [pytest.param("backup", marks=pytest.mark.ci), "history"])
def test_directories_expire_again_as_they_did(source, tmp_path):
    def has_ttl(name):
        return "ttl" in json.loads(get(server, f"/v2/keys/{name}").body)["node"]

    def update(name, query):
        with server.connect() as connection:
            path = f"/v2/keys/{name}?dir=true&prevExist=true&{query}"
            assert connection.request("PUT", path, {}).status == 200

    had_ttl = {"got": False, "refreshed": False, "recreated": False, "lost": True, "renewed": True}
    with start_server("vard") as server:
        for name in had_ttl:
            write(server, f"{name}/key", "kept")
            update(name, "ttl=1000" if had_ttl[name] else "")
        succeeds(server, "backup", tmp_path / "backup")
        index = get(server, "/v2/keys/").head.get("X-Etcd-Index")
        succeeds(server, "rm", "-r", "/recreated")
        write(server, "recreated/key", "kept")
        for name in ("got", "recreated", "renewed"):
            update(name, "ttl=500")
        update("refreshed", "ttl=500&refresh=true")
        update("lost", "")
        for number in range(1000 * (source == "history")):  # The events then forget the updates.
            write(server, "other", str(number))
        state = f"--from={tmp_path}/backup" if source == "backup" else f"/@{index}"
        if source == "history":
            told = succeeds(server, "diff", "--v2", state).err.splitlines()
            assert [line for line in told if "TTL" in line] == [
                "/got/: has got a TTL",
                "/lost/: has lost its TTL",
                "/recreated/: has got a TTL",
                "/refreshed/: has got a TTL",
            ]
        plan = succeeds(server, "undo", "--v2", state, "--yes").err
        assert {name: has_ttl(name) for name in had_ttl} == had_ttl
        assert [name for name in had_ttl if f"/{name}/:" not in plan] == ["renewed"]
        assert {value_of(server, f"{name}/key") for name in had_ttl} == {"kept"}
        assert "Nothing to undo" in succeeds(server, "undo", "--v2", state).err


def test_a_location_is_read_at_a_revision_or_a_time(tmp_path):
    with start_server("vard", [f"--backup-dir={tmp_path}", "--backup-continuous"]) as server:
        wait_until(lambda: any(tmp_path.glob("*.backup")), "the full backup")
        write(server, "key", "wanted")
        revision = v3.put(server, "key", "wanted")
        wait_until(lambda: any(tmp_path.glob(f"*-r{revision}-*")), "the upload")
        undo = ("undo", f"--from={tmp_path}", "--yes")
        time = succeeds(server, *undo, "--v2").err.split()[-1]
        write(server, "key", "later")
        v3.put(server, "key", "later")
        wait_until(lambda: any(tmp_path.glob(f"*-r{revision + 1}-*")), "the upload")
        assert "give --at a time" in run(server, *undo, "--v2", f"--at={revision}").err
        succeeds(server, *undo, "--v2", f"--at={time}")
        succeeds(server, *undo, "--v3", f"--at={revision}")
        assert value_of(server, "key") == v3.get(server, "key") == "wanted"


@pytest.mark.etcd
def test_a_snapshot_of_etcd_deletes_no_v2_key(tmp_path):
    with start_server("etcd") as etcd:
        write(etcd, "key", "kept")
        v3.put(etcd, "key", "old")
        etcdctl("--endpoints", etcd.endpoint.client_url, "snapshot", "save", tmp_path / "db")
        v3.put(etcd, "key", "new")
        undo = ("undo", f"--from={tmp_path / 'db'}", "--yes")
        assert "none of v2's data" in run(etcd, *undo, "--v2").err
        succeeds(etcd, *undo, "--v3")
        assert (value_of(etcd, "key"), v3.get(etcd, "key")) == ("kept", "old")


def test_keys_that_v2_keeps_in_v3_are_dumped_and_not_taken_for_absent(tmp_path):
    with start_server("vard", ["--v2-data=v3:/legacy"]) as server:
        write(server, "key", "old")
        succeeds(server, "backup", str(tmp_path / "backup"))
        assert "old" in succeeds(server, "dump", "--v2", "--source=listing", "/").out
        undo = run(server, "undo", "--v2", f"--from={tmp_path / 'backup'}", "--yes")
        assert "none of v2's data" in undo.err


def test_the_values_are_not_held_in_memory(tmp_path, monkeypatch):
    monkeypatch.setattr("vard_http._vardctl.commands.data.undo.print_diff", lambda *_, **__: None)
    megabytes = 200
    with start_server("vard") as server:
        for number in range(megabytes * 4):
            v3.put(server, f"/big/{number}", "x" * 250_000)
        succeeds(server, "backup", tmp_path / "backup")
        succeeds(server, "rm", "--v3", "-r", "/big")
        tracemalloc.start()
        try:
            result = succeeds(server, "undo", "--v3", f"--from={tmp_path / 'backup'}", "--yes")
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert f"{megabytes * 4} keys restored" in result.err
        assert peak < megabytes * 10**6 // 2
