"""Checks that `top`, `bench` and `import` have the options and output of release 0.1."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.vardctl.child_process import PtyProcess
from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.servers.processes import Server, start_server
from vard_http._vardctl.commands.monitoring.bench_report import (
    Results,
    build_report,
    format_report,
)
from vard_http.client import Client


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


def _legacy_node(
    value: str, children: dict[str, Any] | None = None, expires: str = ""
) -> dict[str, Any]:
    """Returns a node in the snapshot format of etcd 0.4."""
    return {
        "Path": "/ignored",
        "CreatedIndex": 2,
        "ModifiedIndex": 2,
        "ExpireTime": expires or "0001-01-01T00:00:00Z",
        "ACL": "",
        "Value": value,
        "Children": children,
    }


LEGACY_STORE = _legacy_node(
    "",
    {
        "a": _legacy_node("1"),
        "dir": _legacy_node("", {"b": _legacy_node("grüße"), "empty": _legacy_node("", {})}),
        "gone": _legacy_node("", expires="2014-01-01T00:00:00Z"),
        "later": _legacy_node("x", expires="2199-01-01T00:00:00.5+01:00"),
        "_hidden": _legacy_node("", {"c": _legacy_node("3")}),
    },
)


@pytest.fixture
def snapshot(tmp_path: Path) -> str:
    path = tmp_path / "old.snap"
    path.write_text(json.dumps({"Root": LEGACY_STORE, "CurrentIndex": 3, "CurrentVersion": 2}))
    return str(path)


def test_import_skips_hidden_and_expired_keys(server: Server, snapshot: str) -> None:
    result = run(server, "import", "-snap", snapshot, "-c", "2")
    assert (result.status, result.out) == (
        0,
        f"starting to import snapshot {snapshot} with 2 clients\nfinished importing 3 keys\n",
    )
    assert run(server, "ls", "--sort", "-r").out == "/a\n/dir\n/dir/b\n/dir/empty\n/later\n"
    assert run(server, "get", "/dir/b").out == "grüße\n"
    assert "TTL: 0\n" not in run(server, "-o", "extended", "get", "/later").out


def test_import_copies_named_hidden_keys(server: Server, snapshot: str) -> None:
    assert run(server, "import", "--snap", snapshot, "--hidden", "/_hidden").status == 0
    assert run(server, "get", "/_hidden/c").out == "3\n"


@pytest.mark.ci
@pytest.mark.parametrize(("name", "status"), [(f"{900:020d}", 0), ("2", 1)], ids=["long", "short"])
def test_import_keeps_a_queues_ttl_and_order_or_names_it(tmp_path, name, status):
    queue = _legacy_node("", {name: _legacy_node("old")}, expires="2099-01-01T00:00:00Z")
    path = tmp_path / "old.snap"
    root = _legacy_node("", {"queue": queue})
    path.write_text(json.dumps({"Root": root, "CurrentIndex": 900, "CurrentVersion": 2}))
    with start_server("vard") as server, Client(server.endpoint.client_url) as client:
        for _ in range(2):
            result = run(server, "import", "--snap", str(path))
            assert (result.status, "in /queue would sort" in result.err) == (status, bool(status))
        client.create_in_order("/queue", "new")
        listed = client.get("/queue", sorted=True).node
    assert listed.ttl
    assert status or [node.value for node in listed.nodes] == ["old", "new"]


def test_import_needs_a_readable_snapshot(tmp_path: Path) -> None:
    (tmp_path / "other").write_text("{}")
    assert run_with_environment(["import"], {}).out == "no snapshot file provided (use --snap)\n"
    assert run_with_environment(["import", "--snap", "/none"], {}).out.startswith(
        "cannot read snapshot file"
    )
    rejected = run_with_environment(["import", "--snap", str(tmp_path / "other")], {})
    assert rejected.status == 1
    assert "is not a snapshot of etcd 0.4" in rejected.err


def test_top_prints_once_in_a_pipe(server: Server) -> None:
    result = run(server, "top", "-interval", "100ms")
    assert result.status == 0
    assert "leader" in result.out.splitlines()[1]
    document = json.loads(run(server, "top", "--once", "-o", "json").out)
    assert (document["cluster"]["leader"], document["cluster"]["quorum"]) == ("default", 1)
    (member,) = document["members"]
    assert (member["role"], member["lag"], member["cpu"]) == ("leader", 0, None)


def test_top_keeps_refreshing_on_a_terminal(server: Server) -> None:
    with PtyProcess(server, "top", "--interval", "100ms") as terminal:
        terminal.wait_for_line(r"(?s:.*leader.*leader.*)")


def test_bench_counts_its_requests_and_removes_its_keys(server: Server) -> None:
    options = "-n 90 -c 4 --keys 10 --value-size 8 --quorum-reads 50 --prefix /new/b -o json"
    with Client(server.endpoint.client_url) as client:
        sets_before = client.store_stats()["setsSuccess"]
        result = run(server, "bench", *options.split())
        sets = client.store_stats()["setsSuccess"] - sets_before
    report = json.loads(result.out)
    assert (result.status, report["total"]["requests"], report["errors"]) == (0, 90, {})
    assert list(report["kinds"]) == ["write", "read", "quorum read"]
    assert sets == 1 + 10 + report["kinds"]["write"]["requests"]  # the directory, its keys
    assert run(server, "ls", "/new").status == 4
    assert "PER SECOND" in run(server, "bench", "-d", "50ms", "--keys", "1").out


def test_bench_reports_percentiles_and_failures() -> None:
    results = Results(["url"], ["write", "read"])
    results.seconds = 2.0
    results.latencies["write"].extend(number / 50 for number in range(100, 0, -1))
    results.add_failure("read", "timed out")
    report = build_report(results, connections=1, keys=1, value_size=1)
    latency = report["total"]["latency"]
    assert [latency[name] for name in ("p50", "p99", "p99.9", "max")] == [1.0, 1.98, 2.0, 2.0]
    assert (report["total"]["perSecond"], report["total"]["failed"]) == (50, 1)
    buckets = {bucket["upTo"]: bucket["count"] for bucket in report["histogram"]}
    assert buckets == {0.02: 1, 0.05: 1, 0.1: 3, 0.2: 5, 0.5: 15, 1.0: 25, 2.0: 50}
    assert "1  timed out" in format_report(report)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("bench -c 0", "--connections must be at least 1"),
        ("bench --writes 0 --reads 0", "must be > 0"),
        ("bench --prefix /../b", "cannot have a part named"),
        ("top --interval 1ms", "at least 0.1s"),
    ],
)
def test_invalid_options_are_rejected(line: str, reason: str) -> None:
    result = run_with_environment(line.split(), {})
    assert result.status == 1
    assert reason in result.err
