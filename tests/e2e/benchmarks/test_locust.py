"""Runs Locust itself, against a real member and against a server that fails."""

import os
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgspec
import pytest

from loadtest.cases.mix import LOCUSTFILE, aggregated, run_headless, run_locust
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.locust_bench.measure import measure
from loadtest.locust_bench.plan import CAPACITY, LATENCY, Plan, Step, contenders
from loadtest.locust_bench.recording import Recording
from loadtest.results import Failure, Measurement
from loadtest.servers import VARD, Server

AIOHTTP, BUILTIN, BROKEN = contenders(Server("broken", ("sh", "-c", "echo bad flag")))
PLAN = Plan([AIOHTTP, BUILTIN], disks=[0], rounds=1, seconds=2, users=25, members=1)


@pytest.mark.parametrize(
    ("api", "load", "contender", "names"),
    [
        ("v2", CAPACITY, AIOHTTP, {"v2 get", "v2 put"}),
        ("v3", CAPACITY, BUILTIN, {"v3 get", "v3 put"}),
        ("v2", LATENCY, BUILTIN, {"config: one", "lock: take"}),
        ("v3", LATENCY, AIOHTTP, {"v3 object: get"}),
    ],
)
def test_a_run_measures_the_users_of_one_api(tmp_path, api, load, contender, names):
    report = tmp_path / "report.html"

    result, *_ = measure(PLAN, Step(1, 0, api, load, contender), report)

    assert isinstance(result, Measurement), result
    assert (result.server, result.errors, result.first_error) == (contender.name, 0, "")
    assert min(result.value, result.p50_ms, result.cpu_us, result.client_busy_percent) > 0
    reported = set(re.findall(r'"name": "([^"]+)"', report.read_text())) - {"Aggregated"}
    assert names <= reported
    assert contender.name in report.read_text()
    assert {name.startswith("v3") for name in reported} == {api == "v3"}


def test_a_server_that_does_not_start_is_a_failure_with_its_log(tmp_path):
    [result] = measure(PLAN, Step(1, 0, "v2", CAPACITY, BROKEN), tmp_path / "report.html")

    assert isinstance(result, Failure)
    assert "bad flag" in result.reason


def test_the_mixed_users_call_both_apis(tmp_path):
    with Cluster(VARD, 1, tmp_path, V2_FLAGS) as cluster:
        total = run_locust(cluster.leader().port, 41, 2, tmp_path / "mix")

    assert total["Failure Count"] == "0"
    stats = (tmp_path / "mix_stats.csv").read_text()
    assert "config: one" in stats
    assert "v3 object: get" in stats


class FailingHandler(BaseHTTPRequestHandler):
    """Accepts the setup. It rejects each v3 get, and closes the connection on each v3 put."""

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path != "/v3/kv/put":
            self.send_response(503 if self.path == "/v3/kv/range" else 200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    do_GET = do_PUT = do_POST = respond

    def log_message(self, *_):
        pass


class FailingServer(ThreadingHTTPServer):
    request_queue_size = 100


def test_rejected_and_unanswered_requests_are_no_capacity(tmp_path):
    path = tmp_path / "recording.json"
    options = {
        "--api": "v3",
        "--warm-up-seconds": "1",
        "--measure-seconds": "1",
        "--server-pids": str(os.getpid()),
        "--recording": str(path),
    }
    files = [CAPACITY.locustfile, "loadtest/locust_bench/recorder.py"]
    with FailingServer(("127.0.0.1", 0), FailingHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            run_headless(files, server.server_port, 1, options)
        finally:
            server.shutdown()

    recording = msgspec.json.decode(path.read_bytes(), type=Recording)
    assert recording.request_ms == []
    assert recording.errors > 2
    assert recording.first_error == "v3 put: ConnectionError('the server closed the connection')"


def test_the_host_may_end_with_a_slash(tmp_path):
    with Cluster(VARD, 1, tmp_path, V2_FLAGS) as cluster:
        port = cluster.leader().port
        host = f"http://127.0.0.1:{port}/"
        options = {"--host": host, "--measure-seconds": "2", "--csv": str(tmp_path / "run")}
        run_headless([LOCUSTFILE], port, 41, options)

    total = aggregated((tmp_path / "run_stats.csv").read_text())
    assert int(total["Request Count"]) > int(total["Failure Count"]) == 0
