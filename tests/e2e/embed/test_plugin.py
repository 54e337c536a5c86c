"""Tests that run pytest with the plugin in a child process, as a user's project does."""

import os
import signal
import subprocess
import sys

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS

pytestmark = pytest.mark.ci

IS_ISOLATED = """
import urllib.request
import pytest
from tests.e2e.embed.requests import call, get, put

pytestmark = pytest.mark.etcd_settings(name="module", max_txn_ops=5)

@pytest.mark.parametrize("repetition", range(3))
@pytest.mark.asyncio
async def test_starts_empty(etcd, repetition):
    assert get(etcd, "key") is None
    assert call(etcd, "kv/range", key="key")[1]["header"]["revision"] == "1"
    assert "leases" not in call(etcd, "lease/leases")[1]
    assert "roles" not in call(etcd, "auth/role/list")[1]
    create = f"{etcd.endpoint}/v2/keys/key?prevExist=false"
    urllib.request.urlopen(urllib.request.Request(create, b"value=1", method="PUT")).close()
    put(etcd, "key", "value", lease=call(etcd, "lease/grant", TTL=600)[1]["ID"])
    assert call(etcd, "auth/role/add", name="reader")[0] == 200

@pytest.mark.etcd_settings(name="own")
def test_markers_are_merged(etcd):
    assert (etcd.name, etcd.config.max_txn_ops) == ("own", 5)
"""

IS_SHARED = """
from tests.e2e.embed.requests import get, put

def test_writes(etcd_server):
    put(etcd_server, "key", "value")

def test_reads(etcd_server):
    assert get(etcd_server, "key") == "value"
"""

WAITS = """
import time
import pytest

@pytest.mark.etcd_settings(size=1)
def test_waits(etcd, etcd_server, etcd_cluster):
    etcd.pause()
    print("waiting", flush=True)
    while True:
        time.sleep(0.05)
"""

IMPORTS_NOTHING = """
import sys

def test_imports_nothing():
    ours = {name for name in sys.modules if name.startswith("vard_http")}
    assert ours == {"vard_http", "vard_http.pytest_plugin"}
"""


@pytest.fixture
def temporary(tmp_path):
    """Returns the directory in which the child creates its temporary files."""
    (tmp_path / "temporary").mkdir()
    return tmp_path / "temporary"


@pytest.fixture
def start_pytest(tmp_path, temporary, pytestconfig):
    def start(source, *options):
        (tmp_path / "test_example.py").write_text(source)
        environment = {
            # The entry point is checked with the installed wheel, in tests/release/packaging.
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTHONPATH": str(pytestconfig.rootpath),
            "TMPDIR": str(temporary),
        }
        plugin = ("-p", "vard_http.pytest_plugin", "--strict-markers")
        return subprocess.Popen(
            [sys.executable, "-m", "pytest", *plugin, f"--basetemp={tmp_path}/base", *options],
            cwd=tmp_path,
            env=os.environ | environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    return start


def test_each_test_gets_an_empty_server_under_xdist_and_asyncio(start_pytest, temporary):
    plugins = ("-p", "xdist.plugin", "-p", "pytest_asyncio.plugin")
    output, _ = start_pytest(IS_ISOLATED, *plugins, "-n2").communicate(timeout=TIMEOUT_SECONDS)
    assert " 4 passed in " in output, output
    assert list(temporary.iterdir()) == []


def test_the_server_of_the_session_keeps_its_data(start_pytest):
    output, _ = start_pytest(IS_SHARED).communicate(timeout=TIMEOUT_SECONDS)
    assert " 2 passed in " in output, output


def test_ctrl_c_leaves_nothing_behind(start_pytest, temporary):
    with start_pytest(WAITS, "-s") as child:
        assert any("waiting" in line for line in child.stdout)
        assert len(list(temporary.iterdir())) == 3
        child.send_signal(signal.SIGINT)
        child.communicate(timeout=TIMEOUT_SECONDS)
    assert child.returncode == pytest.ExitCode.INTERRUPTED
    assert list(temporary.iterdir()) == []


@pytest.mark.smoke
def test_an_unused_plugin_does_not_import_the_server(start_pytest):
    output, _ = start_pytest(IMPORTS_NOTHING).communicate(timeout=TIMEOUT_SECONDS)
    assert " 1 passed in " in output, output


@pytest.mark.etcd_settings(size=1)
def test_the_clients_and_the_environment_lead_to_the_tests_server(
    etcd_cluster, etcd_client, etcd_v3_client, monkeypatch, request
):
    monkeypatch.setenv("VARDCTL_CONTEXT", "production")
    request.getfixturevalue("etcd_environment")
    for api in ("v2", "v3"):
        command = [sys.executable, "-m", "vard_http._vardctl", "set", f"--{api}", "/api", api]
        subprocess.run(command, check=True, timeout=TIMEOUT_SECONDS)
    assert (etcd_client.get("/api").node.value, etcd_v3_client.get("/api").text) == ("v2", "v3")
    assert os.environ["ETCDCTL_ENDPOINTS"] == etcd_cluster.endpoints[0]
