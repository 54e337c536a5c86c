"""The cases in which v2's history lacks changes."""

import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.clients.reports import v2_client, v3_client
from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.servers import processes
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._backup.locations.times import format_time
from vard_http._history import endpoint
from vard_http._replica.disk import snapshotter
from vard_http._statemachine.v2 import event_history
from vard_http.client import ApiError, Client, history
from vard_http.embed import Cluster, Server

VALUE = "v" * 100_000
"""A batch of the history, which is dropped as a whole, has eleven of these."""


def vardctl(server, line):
    options = ["--endpoints", server.endpoint, "--timeout=60s", "--total-timeout=60s"]
    return run_with_environment([*options, *shlex.split(line)], {})


@pytest.fixture
def member():
    with processes.start_server("vard", ["--history-bytes=4000000"]) as server:
        yield server


def undo(member, argument):
    return run(member, "undo", "--v2", "-y", argument)


@pytest.mark.ci
@pytest.mark.parametrize("earlier_writes", [0, 70])
@pytest.mark.parametrize(("keys", "status"), [(20, 0), (60, 4)])
def test_a_deletion_that_the_history_has_in_part_is_reported(member, earlier_writes, keys, status):
    with Client(member.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        for _ in range(earlier_writes):
            client.set("/other", "v")
        for number in range(keys):
            index = client.set(f"/app/{number}", VALUE).node.modified_index
        client.delete("/app", recursive=True)
        if status:
            with pytest.raises(ApiError, match="does not go back that far"):
                client.call(history.was("/app", revision=index))
        result = undo(member, f"/app@{index}")
        restored = len(client.get("/app").node.nodes)
    assert (result.status, "may be missing" in result.err) == (status, bool(status))
    assert 0 < restored < keys if status else restored == keys


def test_a_member_that_lags_does_not_answer_that_nothing_has_changed():
    with Cluster(3) as cluster, ThreadPoolExecutor() as pool:
        follower = cluster.followers[0]
        with v2_client(follower) as client:
            index = client.set("/app/a", "1").node.modified_index
        follower.partition()
        with v2_client(cluster.leader) as client:
            client.delete("/app/a")
        with v2_client(follower) as client:
            past = pool.submit(client.call, history.past("/app", revision=index, partial=True))
            assert client.get("/app/a", quorum=False).node.value == "1"
            follower.heal()
            assert past.result().values() == {b"/app/a": b"1"}


def test_a_snapshot_without_a_history_leaves_no_hidden_gap(monkeypatch):
    monkeypatch.setattr(snapshotter, "RETAINED_LOG_BYTES", 1000)
    with Cluster(3, snapshot_count=5, history_bytes=50_000) as cluster:
        follower = cluster.followers[0]
        with v2_client(follower) as client:
            index = client.set("/app/a", "1").node.modified_index
        follower.stop()
        with v2_client(cluster.leader) as client:
            client.delete("/app", recursive=True)
            for _ in range(20):
                client.set("/large", VALUE)  # Each empties the leader's history.
        follower.start()
        result = vardctl(follower, f"undo --v2 -y /app@{index}")
        assert (result.status, "may be missing" in result.err) == (4, True)


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_prefix_that_is_no_longer_excluded_is_reported(api, tmp_path):
    with Server(data_dir=tmp_path, history_exclude="/app/") as server:
        for key in ("/app/changed", "/app/deleted/a"):
            vardctl(server, f"put {api} {key} 1")
        with v2_client(server) as v2, v3_client(server) as v3:
            then = v2.get("/").etcd_index if api == "--v2" else v3.put("clock", "")
            vardctl(server, f"put {api} /app/changed 2")
            vardctl(server, f"rm {api} -r /app/deleted")
            v3.compact(v3.put("clock", ""), physical=True)
        vardctl(server, "history purge /unrelated --yes")  # After its snapshot, none is replayed.
    with Server(data_dir=tmp_path) as server:
        result = vardctl(server, f"undo {api} -y /app/@{then}")
        assert (result.status, "/app/changed" in result.err) == (4, True)
        assert vardctl(server, "history purge /app/ --yes").status == 0
        assert vardctl(server, f"undo {api} -y /app/deleted/@{then}").status == 4


def test_a_time_before_the_history_was_enabled_is_not_taken_for_its_start(tmp_path, monkeypatch):
    monkeypatch.setattr(event_history, "MAX_HISTORY_EVENTS", 5)
    with (
        Server(data_dir=tmp_path, history_bytes=0, snapshot_count=5) as server,
        v2_client(server) as client,
    ):
        client.set("/app/flag", "good")
        time.sleep(0.005)  # A query has milliseconds.
        moment = format_time(time.time_ns())
        client.set("/app/flag", "bad")
        for _ in range(20):
            client.set("/other", "v")
    with Server(data_dir=tmp_path) as server, v2_client(server) as client:
        for _ in range(10):
            client.set("/other", "v")
        vardctl(server, "history --v2 /other")
        with v3_client(server) as other:  # The history learns the time in a sweep.
            other.compact(other.put("clock", ""), physical=True)
        result = vardctl(server, f"undo --v2 --yes /app/@{moment}")
        assert (result.status, "does not go back that far" in result.err) == (4, True)


@pytest.mark.ci
def test_empty_v2_directories_return():
    with Server() as server, v2_client(server) as client:
        for path in ("/app/empty/inner", "/app/filled later", "/app/alone"):
            client.make_directory(path)
        client.make_directory("/app/temporary", ttl=1000)
        index = client.set("/app/full/key", "v").node.modified_index
        before = vardctl(server, "ls --v2 -r --sort -p /app").out
        client.delete("/app/alone", dir=True)
        assert "/app/alone" in vardctl(server, f"diff --v2 /app@{index}").err
        assert vardctl(server, f"undo --v2 -y /app@{index}").status == 0
        assert client.get("/app/alone").node.dir
        client.set("/app/filled later/key", "v")
        client.make_directory("/app/new")
        client.delete("/app", recursive=True)
        assert vardctl(server, f"undo --v2 -y /app@{index}").status == 0
        assert vardctl(server, "ls --v2 -r --sort -p /app").out == before
        assert client.get("/app/temporary").node.ttl
        assert "Nothing to undo" in vardctl(server, f"undo --v2 -y /app@{index}").err


def test_v2_keys_that_are_stored_in_v3_are_not_called_unchanged():
    with Server(v2_data="v3:/v2") as server:
        vardctl(server, "put --v2 /app/a 1")
        vardctl(server, "rm --v2 -r /app")
        result = vardctl(server, "undo --v2 -y /app@2")
        assert (result.status, "--v3" in result.err) == (4, True)


@pytest.mark.ci
@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize(
    ("line", "field"),
    [
        ("undo --yes /app/@1", "changed_at"),
        ("diff /app/@1", "changed_at"),
        ("undo --yes /app/@1h", "first"),
        ("history /app/", "writes"),
    ],
)
def test_a_member_that_ignores_a_part_of_the_query_is_too_old(api, line, field, monkeypatch):
    run_query = endpoint._run_query

    async def without_field(service, query):
        body = await run_query(service, query)
        body.pop(field, None)
        return body

    monkeypatch.setattr(endpoint, "_run_query", without_field)
    with Server() as server:
        for value in ("good", "bad"):
            vardctl(server, f"put {api} /app/flag {value}")
        result = vardctl(server, f"{line} {api}")
        assert (result.status, result.out, "older than 0.13" in result.err) == (4, "", True)
        assert vardctl(server, f"get {api} /app/flag").out == "bad\n"
