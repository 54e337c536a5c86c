"""Undoes deletions that are large for the quota or the history, and follows the advice."""

import json
import random
import re
import shlex
from unittest import mock

import pytest

from tests.harness.clients.reports import enable_v3_auth, report, v2_client, v3_client
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until
from vard_http._history import queries as history_queries
from vard_http._vardctl.apis.recent_writes import history_query
from vard_http._vardctl.apis.v3 import undo
from vard_http.client import ClientError
from vard_http.client.v3.keys import commit, put_operation
from vard_http.embed import Cluster, Server

QUOTA_BYTES = 1_000_000
SMALL_HISTORY = {"history_bytes": 20_000, "history_deleted_bytes": -1}


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(history_queries, "_PAGE_KEYS", 70)
    monkeypatch.setattr(history_queries, "_PAGE_BYTES", 100_000)


def vardctl(server, line):
    options = ["--endpoints", server.endpoint, "--timeout=60s", "--total-timeout=60s"]
    return run_with_environment([*options, *shlex.split(line)], {})


def state(server):
    with v3_client(server) as client:
        return {kv.key: kv.value for kv in client.range("")}


def fill_and_delete(server, prefixes=("/app/", "app/", "\xff")):
    """Fills 60% of the quota with 300 keys. Returns them, and the revision before the accident."""
    with v3_client(server) as client:
        for start in range(0, 300, 20):
            keys = [f"{prefixes[n % len(prefixes)]}{n}" for n in range(start, start + 20)]
            puts = [put_operation(key, key.ljust(2000), 0) for key in keys]
            revision = client.call(commit([], puts))
        keys = state(server)
        client.delete("", prefix=True)
    return keys, revision


def churn_and_compact(server):
    with v3_client(server) as client:
        for _ in range(5):
            revision = client.put("/churn", "v" * 10_000)
        client.compact(revision, physical=True)


@pytest.mark.ci
def test_a_store_that_recovers_is_restored_at_once():
    with Server(quota_backend_bytes=QUOTA_BYTES, quota_mode="recover", **SMALL_HISTORY) as server:
        keys, revision = fill_and_delete(server)
        assert vardctl(server, f"diff --v3 @{revision}").out.count("+++ /dev/null") == len(keys)
        assert vardctl(server, f"undo --v3 --yes @{revision}").status == 0
        assert state(server) == keys


def test_a_cluster_that_recovers_is_restored_at_once():
    with Cluster(3, quota_backend_bytes=QUOTA_BYTES, quota_mode="recover") as cluster:
        server = cluster.members[0]
        keys, revision = fill_and_delete(server)
        assert vardctl(server, f"undo --v3 --yes @{revision}").status == 0
        assert state(server) == keys


@pytest.mark.parametrize(("prefix", "status"), [("/app/", 0), ("/runaway/", 4)])
def test_in_a_full_store_only_another_prefix_is_restored_into_the_reserve(prefix, status):
    with Server(quota_backend_bytes=QUOTA_BYTES, quota_mode="recover") as server:
        with v3_client(server) as client:
            revision = client.put(f"{prefix}key", "v" * 30_000)
            client.delete(f"{prefix}key")
            for number in range(10):
                client.put(f"/runaway/{number}", "v" * 99_000)
        result = vardctl(server, f"undo --v3 --yes {prefix}key@{revision}")
        assert (result.status, "nothing was written" in result.err) == (status, bool(status))


def test_a_compaction_is_advised_if_the_history_keeps_the_keys():
    with Server(quota_backend_bytes=QUOTA_BYTES, quota_mode="alarm", **SMALL_HISTORY) as server:
        keys, revision = fill_and_delete(server)
        with v3_client(server) as client, pytest.raises(ClientError, match="space exceeded"):
            client.put("raises the alarm", "v" * 500_000)
        for advice in ("compact --yes", "alarm disarm"):
            refusal = vardctl(server, f"undo --v3 --yes @{revision}")
            assert (refusal.status, state(server)) == (4, {})
            assert f"`vardctl {advice}`" in refusal.err
            assert vardctl(server, advice).status == 0
        assert vardctl(server, f"undo --v3 --yes @{revision}").status == 0
        assert state(server) == keys


@pytest.mark.parametrize("mode", ["alarm", "recover"])
@pytest.mark.parametrize("setting", [{"history_bytes": 20_000}, {"history_exclude": "app/"}])
def test_a_larger_quota_is_advised_if_a_compaction_would_destroy_keys(mode, setting, tmp_path):
    settings = {"data_dir": tmp_path / "data", "quota_mode": mode, **setting}
    with Server(quota_backend_bytes=QUOTA_BYTES, **settings) as server:
        keys, revision = fill_and_delete(server)
        refusal = vardctl(server, f"undo --v3 --yes @{revision}")
        assert (refusal.status, state(server)) == (4, {})
    quota = re.search(r"Do not compact.* --quota-backend-bytes=(\d+)", refusal.err)[1]
    with Server(quota_backend_bytes=int(quota), **settings) as server:
        assert vardctl(server, f"undo --v3 --yes @{revision}").status == 0
        assert state(server) == keys


@pytest.mark.parametrize("history_bytes", [20_000, 1 << 30])
def test_a_memory_limit_that_prevents_an_undo_is_named_whatever_the_historys_size(history_bytes):
    limits = {"memory_limit_bytes": 340_000, "history_bytes": history_bytes}
    with Server(quota_mode="recover", **limits) as server:
        _, revision = fill_and_delete(server)
        result = vardctl(server, f"undo --v3 --yes @{revision}")
        assert ("memory limit is too small" in result.err, state(server)) == (True, {})


@pytest.mark.parametrize("restarts", [False, True])
def test_deleted_keys_outlive_the_churn_of_others(restarts):
    with Server(**SMALL_HISTORY) as server:
        keys, revision = fill_and_delete(server, ["/app/"])
        churn_and_compact(server)
        if restarts:
            server.restart()
            churn_and_compact(server)
        (line,) = vardctl(server, "history --v3 --deleted").out.splitlines()[1:]
        assert re.fullmatch(rf"{revision + 1} .* 127.0.0.1 +delete +/app/0 and 299 more", line)
        result = vardctl(server, f"undo --v3 --yes /app/@{revision}")
        assert state(server).items() > keys.items()
        assert result.status == 0


def run_queue(server, jobs, size):
    with v3_client(server) as client:
        for number in range(jobs):
            client.put(f"/queue/{number}", "v" * size)
            client.delete(f"/queue/{number}")
        client.compact(client.put("/queue/end", ""), physical=True)


@pytest.mark.ci
def test_a_queue_displaces_other_keys_until_the_advice_of_du_is_followed(tmp_path):
    settings = {"data_dir": tmp_path / "data", "quota_backend_bytes": 4_000_000, **SMALL_HISTORY}
    with Server(**settings) as server:
        _, revision = fill_and_delete(server, ["/app/"])
        run_queue(server, 30, 50_000)
        assert vardctl(server, f"undo --v3 --yes /app/@{revision}").status == 4
        report = vardctl(server, "du").out
        assert json.loads(vardctl(server, "-o json du").out)["deleted"]["prefix"] == "/queue/"
    assert re.search(r"and reach back to .*\nMost of that is in /queue/", report)
    excluded = re.search("--history-exclude=(.*)", report)[1]
    assert excluded == "/queue/"
    with Server(history_exclude=excluded, **settings) as server:
        keys, revision = fill_and_delete(server, ["/app/"])
        run_queue(server, 30, 50_000)
        server.restart()
        assert vardctl(server, f"undo --v3 --yes /app/@{revision}").status == 0
        assert state(server).keys() - {b"/queue/end"} == keys.keys() - {b"/queue/end"}


def test_by_default_deleted_keys_outlast_100_mb_of_jobs():
    with start_server("vard") as process:
        url = process.endpoint.client_url
        server = mock.Mock(endpoint=url, endpoints=[url])
        keys, revision = fill_and_delete(server, ["/app/"])
        run_queue(server, 1000, 100_000)
        process.restart()
        assert vardctl(server, f"undo --v3 --yes /app/@{revision}").status == 0
        assert state(server) == keys | {b"/queue/end": b""}


@pytest.mark.parametrize("cause", ["history-bytes", "purge", "disk"])
def test_deleted_keys_give_way(cause, monkeypatch):
    free_bytes = mock.Mock(return_value=10 << 30)
    monkeypatch.setattr("vard_http._replica.disk.disk.free_bytes", free_bytes)
    settings = {"history_bytes": 20_000} if cause == "history-bytes" else SMALL_HISTORY
    with Server(**settings) as server:
        _, revision = fill_and_delete(server, ["/app/"])
        churn_and_compact(server)
        if cause == "purge":
            assert vardctl(server, "history purge /app/ --yes").status == 0
        elif cause == "disk":
            free_bytes.return_value = 45 << 20
        wait_until(lambda: report(server, "usage")["root"].get("history_bytes", 0) <= 20_000)
        assert vardctl(server, f"undo --v3 --yes /app/@{revision}").status == 4
        restored = state(server).keys() - {b"/churn"}
        assert len(restored) * 2000 <= (0 if cause == "purge" else 20_000)


@pytest.mark.parametrize("seed", range(8))
def test_before_the_start_of_the_history_a_key_is_exact_or_left_alone(seed):
    rng = random.Random(seed)
    deleted_bytes = rng.choice((100, 10_000))
    with Server(history_bytes=1500, history_deleted_bytes=deleted_bytes) as server:
        with v3_client(server) as client:
            for step in range(50):
                key = f"k/{rng.randrange(10)}"
                if rng.random() < 0.4:
                    client.delete(key)
                else:
                    client.put(key, str(step))
                if step == 15:
                    revision = client.put("clock", "")
                    then = state(server)
            client.compact(client.put("clock", ""), physical=True)
        before = state(server)
        result = vardctl(server, f"undo --v3 --yes k/@{revision}")
        after = state(server)
    for key in then | before | after:
        if after.get(key) != then.get(key):
            assert (result.status, after.get(key)) == (4, before.get(key))
            assert re.search(f"{key.decode()}|may be missing|where it begins", result.err)


def test_an_interrupted_run_names_its_moment_and_can_be_repeated():
    with Server(max_txn_ops=64) as server:
        keys, _ = fill_and_delete(server)
        deletion = json.loads(vardctl(server, "-o json history --v3 -n 1").out)
        before_ns = int(deletion["at"] * 1e9) - 100_000
        effects = [mock.DEFAULT] * 3 + [KeyboardInterrupt]
        with (
            mock.patch.object(undo, "_send", wraps=undo._send, side_effect=effects),
            mock.patch("vard_http._backup.locations.times.clocks") as clocks,
        ):
            clocks.time_ns.return_value = before_ns + 600 * 10**9
            stopped = vardctl(server, "undo --v3 --yes @10m")
        again = re.search("Stopped after 100 of 300 keys. To continue, (.*)", stopped.err)[1]
        assert "200 keys restored" in vardctl(server, f"{again} --v3 --yes").err
        assert state(server) == keys


def test_a_key_that_is_written_meanwhile_does_not_stop_its_batch():
    with Server() as server, v3_client(server) as client:
        keys, revision = fill_and_delete(server)
        with mock.patch.object(
            undo, "require_space", side_effect=lambda *_: client.put("app/1", "new")
        ):
            result = vardctl(server, f"undo --v3 --yes @{revision}")
        assert "app/1: changed by another client" in result.err
        assert (result.status, state(server)) == (4, keys | {b"app/1": b"new"})


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_value_that_is_too_large_for_a_request_is_named_and_stops_no_other(api, tmp_path):
    values = {"/app/a": "1", "/app/big": "v" * 50_000, "/app/c": "2"}
    with Server(data_dir=tmp_path) as server:
        for key, value in values.items():
            vardctl(server, f"put {api} {key} {value}")
        revision = vardctl(server, f"history {api} /app/c").out.splitlines()[1].split()[0]
        vardctl(server, f"rm {api} -r /app")
    undo_all = f"undo {api} --yes /app/@{revision}"
    with Server(data_dir=tmp_path, max_request_bytes=20_000) as server:
        result = vardctl(server, undo_all)
        assert "/app/big: too large for the members' --max-request-bytes" in result.err
        assert (result.status, vardctl(server, f"get {api} /app/c").out) == (4, "2\n")
    with Server(data_dir=tmp_path) as server:
        assert vardctl(server, undo_all).status == 0
        assert {key: vardctl(server, f"get {api} {key}").out.strip() for key in values} == values


def test_without_a_choice_of_api_the_deleted_keys_of_v3_are_pointed_out():
    with Server() as server:
        _, revision = fill_and_delete(server)
        for line in ("undo --yes /app/@10m", f"undo /app@{revision}", "history /app/0"):
            result = vardctl(server, line)
            assert (result.status, "use --v3" in result.err) == (4, True), line
        assert "use --v3" in vardctl(server, "diff @10m").err
        assert vardctl(server, "undo --v2 /app/@10m").status == 0
        assert "Nothing to undo in v2" in vardctl(server, "undo /other@10m").err


@pytest.mark.parametrize(
    "query", [{"summary": {}}, {"then": 1, "start": ""}, {"then": 1, "space": {}}]
)
def test_a_query_for_all_keys_needs_the_permission_for_all(query):
    with Server(bcrypt_cost=4) as server:
        enable_v3_auth(server)
        with v3_client(server, "ann") as client:
            assert client.call(history_query(b"/ann/", below=True, **query))
            for below in (True, False):
                with pytest.raises(ClientError, match=r"permission denied|key is not provided"):
                    client.call(history_query(b"", below=below, **query))


def test_all_keys_of_v2_are_listed_and_restored():
    with Server() as server, v2_client(server) as client:
        client.set("/app/a", "1")
        client.set("/app/b", "2")
        vardctl(server, "rm -r /app")
        deletion = json.loads(vardctl(server, "-o json history --deleted").out)
        assert (deletion["key"], deletion["keys"]) == ("/app/a", 2)
        result = vardctl(server, f"undo --yes @{deletion['revision'] - 1}")
        assert (result.status, vardctl(server, "get /app/b").out) == (0, "2\n")
