"""Runs Locust itself, against a real member and against a server that fails."""

import csv
import os
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgspec
import pytest

from loadtest.case import Bench, LocustOptions
from loadtest.cases.locust_users import GROUPS, LOCUSTFILES, RECORDER, run_headless
from loadtest.cluster import V2_FLAGS, Cluster, StartFailed
from loadtest.locust_bench.recording import Recording
from loadtest.servers import VARD, Server


def measure(server, row, reports=None):
    [group] = [group for group in GROUPS if row.startswith(group.name)]
    bench = Bench(server, 1, 2, locust=LocustOptions(users=25, members=1, reports=reports))
    return list(group.run(bench, [row]))


@pytest.mark.parametrize(
    ("row", "names"),
    [
        ("locust-v2-rate", {"v2 get", "v2 put"}),
        ("locust-v3-cpu", {"v3 get", "v3 put"}),
        ("locust-v2-p99", {"config: one", "lock: take"}),
        ("locust-v3-p99", {"v3 object: get"}),
    ],
)
def test_a_run_measures_the_users_of_one_api(tmp_path, row, names):
    [result] = measure(VARD, row, tmp_path)

    assert (result.row, result.errors, result.first_error) == (row, 0, "")
    assert min(result.value, result.p50_ms) > 0
    assert not row.endswith("-rate") or result.client_busy_percent > 0
    [report] = tmp_path.glob("vard_http-*.html")
    reported = set(re.findall(r'"name": "([^"]+)"', report.read_text())) - {"Aggregated"}
    assert names <= reported
    assert {name.startswith("v3") for name in reported} == {"v3" in row}


def test_a_server_that_does_not_start_is_a_failure_with_its_log():
    with pytest.raises(StartFailed, match="bad flag"):
        measure(Server("broken", ("sh", "-c", "echo bad flag")), "locust-v2-rate")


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
    files = [LOCUSTFILES["capacity"], RECORDER]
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


def test_the_users_call_both_apis_of_a_host_that_ends_with_a_slash(tmp_path):
    with Cluster(VARD, 1, tmp_path, V2_FLAGS) as cluster:
        port = cluster.leader().port
        host = f"http://127.0.0.1:{port}/"
        options = {"--host": host, "--measure-seconds": "2", "--csv": str(tmp_path / "run")}
        run_headless([LOCUSTFILES["latency"]], port, 41, options)

    lines = csv.DictReader((tmp_path / "run_stats.csv").read_text().splitlines())
    by_name = {line["Name"]: line for line in lines}
    assert {"config: one", "v3 object: get"} <= by_name.keys()
    total = by_name["Aggregated"]
    assert int(total["Request Count"]) > int(total["Failure Count"]) == 0
