"""Tests of finding the reference servers, and starting a cluster of one."""

import os
import subprocess

import pytest

from loadtest import servers
from loadtest.cluster import Cluster, StartFailed
from loadtest.releases import LAST_RELEASE
from loadtest.servers import Server, ServerMissing

pytestmark = pytest.mark.ci


def fake_etcd(directory, version):
    directory.mkdir()
    program = directory / "etcd"
    program.write_text(f"#!/bin/sh\necho etcd Version: {version}\n")
    program.chmod(0o755)
    return program


@pytest.mark.parametrize(("on_path", "newest"), [("3.4.23", "3.5.9"), ("3.5.10", "3.5.10")])
def test_the_newest_installed_etcd_is_the_default(tmp_path, monkeypatch, on_path, newest):
    monkeypatch.setattr(servers, "PYPI_ETCD", fake_etcd(tmp_path / "pypi", "3.5.9"))
    monkeypatch.setenv("PATH", str(fake_etcd(tmp_path / "bin", on_path).parent))

    assert servers.newest_etcd().name == f"etcd {newest}"


@pytest.mark.parametrize(
    ("command", "message"),
    [("", "no such program"), ("./missing", "no such program"), ("true", "printed no version")],
)
def test_a_command_that_is_no_server_is_rejected(command, message):
    with pytest.raises(ServerMissing, match=message):
        servers.reference(command)


def test_a_release_runs_its_own_source(tmp_path):
    release = servers.release(LAST_RELEASE)
    environment = {**os.environ, **release.environment}

    output = subprocess.check_output([*release.command, "--version"], cwd=tmp_path, env=environment)

    assert LAST_RELEASE.encode() in output.splitlines()[0]


def test_a_member_that_exits_is_reported_with_its_log_and_leaves_no_data(tmp_path):
    broken = Server("broken", ("sh", "-c", "echo bad flag"))

    with pytest.raises(StartFailed, match="bad flag"), Cluster(broken, 1, tmp_path):
        pass

    assert list(tmp_path.iterdir()) == []
