"""Runs the programs in docs/reference/http-servers.md, and compares its test with ours."""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.clients.wire import FORM, Connection
from tests.harness.paths import DOCS, ROOT
from tests.harness.timeouts import TIMEOUT_SECONDS

pytestmark = pytest.mark.ci


def test_the_middleware_of_the_example_logs_each_request(tmp_path: Path) -> None:
    page = (DOCS / "reference/http-servers.md").read_text()
    source, *_ = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    command = [sys.executable, "-c", source, "0"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as program:
        try:
            port = int(program.stdout.readline().rpartition(":")[2])
            with Connection(port) as connection:
                assert connection.request("GET", "/hello").body == b"The web UI is at /ui"
                assert connection.request("GET", "/v2/keys/a%0Ab?x=secret").status == 404
            assert program.stdout.readline() == "127.0.0.1 GET /hello 200\n"
            assert program.stdout.readline() == "127.0.0.1 GET /v2/keys/a%0Ab 404\n"
            program.send_signal(signal.SIGINT)
            program.wait(TIMEOUT_SECONDS)
        finally:
            program.kill()


def test_the_example_serves_its_page_and_the_api(tmp_path: Path) -> None:
    page = (DOCS / "reference/http-servers.md").read_text()
    _, source, _ = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    command = [sys.executable, "-c", source, "0"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as program:
        try:
            port = int(program.stdout.readline().rpartition(":")[2])
            with Connection(port) as connection:
                assert connection.request("GET", "/").body == b"The web UI is at /etcd/ui"
                assert b'src="./ui/app.js"' in connection.request("GET", "/etcd/ui").body
                form = {"Content-Type": FORM}
                created = connection.request("PUT", "/etcd/v2/keys/colour", form, b"value=red")
                assert created.status == 201
            environ = {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{port}/etcd/"}
            for line in ("get colour", "put --v3 k red", "history --v3 k", "find red"):
                assert "red" in run_with_environment(line.split(), environ).out
            for line in ("status", "du", f"backup {tmp_path}/all.backup"):
                assert run_with_environment(line.split(), environ).status == 0
            program.send_signal(signal.SIGINT)
            program.wait(TIMEOUT_SECONDS)
        finally:
            program.kill()


def test_the_test_on_the_page_is_one_of_ours() -> None:
    page = (DOCS / "reference/http-servers.md").read_text()
    *_, shown = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    (path,) = (ROOT / "tests").rglob("test_manual_example.py")
    assert path.read_text().endswith(f"\n\n{shown}")
