"""What a developer does on a Mac. The workflow runs this file there, and test_like_macos here."""

import importlib
import pkgutil
import subprocess
import sys
import time
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest
import trustme

import vard_http
from tests.harness.servers.dev import running
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._storage import sql
from vard_http.client.v3 import Client
from vard_http.embed import Server

BIN = Path(sys.executable).parent


def run(program, *arguments):
    return subprocess.check_output([BIN / program, *arguments], text=True, timeout=TIMEOUT_SECONDS)


def test_every_module_is_imported_without_proc():
    assert not Path("/proc/self").is_dir()
    for module in pkgutil.walk_packages(vard_http.__path__, "vard_http."):
        importlib.import_module(module.name)
    assert vard_http.__version__ in run("vard-http", "--version")


def test_sqlite_flushes_the_drives_cache(tmp_path):
    (tmp_path / "db").touch()
    with closing(sql.connect(tmp_path / "db")) as connection:
        assert connection.execute("PRAGMA fullfsync").fetchone() == (1,)


def test_a_cluster_fixture_survives_its_leader(etcd_cluster):
    with Client(etcd_cluster.leader.endpoint) as client, client.lock("job", ttl=60):
        client.put("key", "value")
    etcd_cluster.leader.kill()
    with Client(etcd_cluster.leader.endpoint) as client:
        assert client.get("key").text == "value"


def test_dev_serves_vardctl_and_its_reports(tmp_path):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with running(tmp_path, ["--nodes", "3"], flags=()) as dev:
        url, _ = dev.members()[1]
        assert "value" in run("vardctl", "--endpoints", url, "set", "/key", "value")
        assert "node3" in run("vardctl", "--endpoints", url, "status")
        for path, expected in (("metrics", b"os_fd_used"), ("debug/vars", b"Sys")):
            assert expected in opener.open(f"{url}/{path}").read()
        assert dev.end() == 0


def test_a_scheduled_backup_is_restored(tmp_path):
    backups = tmp_path / "backups"
    with Server(data_dir=tmp_path / "old") as server, Client(server.endpoint) as client:
        client.put("key", "value")
    with Server(data_dir=tmp_path / "old", backup_dir=str(backups)):
        while not list(backups.glob("[!.]*")):
            time.sleep(0.05)
    run("vard-http", "restore", backups, "--data-dir", tmp_path / "new")
    with Server(data_dir=tmp_path / "new") as server, Client(server.endpoint) as client:
        assert client.get("key").text == "value"


def test_tls(tmp_path):
    authority = trustme.CA()
    ca, pair = str(tmp_path / "ca.pem"), str(tmp_path / "pair.pem")
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pair)
    with Server(listen_client_urls="https://127.0.0.1:0", cert_file=pair, key_file=pair) as server:
        assert "v" in run(
            "vardctl", "--endpoints", server.endpoint, "--cacert", ca, "set", "k", "v"
        )


@pytest.mark.parametrize(("is_terminated", "status"), [(False, 3), (True, 143)])
def test_a_command_under_a_lock_ends_with_its_descendants(etcd, is_terminated, status):
    script = "sleep 600 & echo started; wait" if is_terminated else "echo started; exit 3"
    command = [
        BIN / "vardctl",
        "--endpoints",
        etcd.endpoint,
        "lock",
        "job",
        "--",
        "sh",
        "-c",
        script,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as lock:
        assert lock.stdout.readline() == b"started\n"
        if is_terminated:
            lock.terminate()
        lock.communicate(timeout=TIMEOUT_SECONDS)  # `sleep` would keep the pipe open.
        assert lock.returncode == status
