"""Checks that `vard-http dev` leaves no process behind, however it exits."""

import signal
from pathlib import Path

from tests.harness.clients.wire import FORM, Connection
from tests.harness.servers.dev import DEV_TIMEOUT_SECONDS, Dev, is_alive, running, wait_gone
from tests.harness.servers.dev_support import private_base_port


def pids(dev: Dev) -> list[int]:
    return [pid for _, pid in dev.members().values()]


def test_quit_stops_all_nodes_including_paused_ones(tmp_path: Path) -> None:
    with running(tmp_path, ["--nodes", "2"]) as dev:
        nodes = pids(dev)
        assert list(tmp_path.iterdir())
        dev.send("pause 1 2")
        dev.wait_for("node2 paused")
        assert dev.end() == 0
        assert not [pid for pid in nodes if is_alive(pid)]
        assert not list(tmp_path.iterdir())


def test_a_signal_stops_the_cluster_but_closing_stdin_does_not(tmp_path: Path) -> None:
    with running(tmp_path, ["--nodes", "1"]) as dev:
        assert dev.process.stdin is not None
        dev.process.stdin.close()
        nodes = pids(dev)
        dev.process.send_signal(signal.SIGHUP)
        assert dev.process.wait(DEV_TIMEOUT_SECONDS) == 0
        assert not [pid for pid in nodes if is_alive(pid)]
        assert not list(tmp_path.iterdir())


def test_no_node_outlives_a_command_that_was_killed(tmp_path: Path) -> None:
    with running(tmp_path, ["--nodes", "2"]) as dev:
        nodes = pids(dev)
        dev.send("pause 2")
        dev.wait_for("node2 paused")
        dev.process.kill()
        dev.process.wait()
        wait_gone(nodes)


def test_a_data_directory_is_reused_with_the_same_ports(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    with running(
        tmp_path,
        ["--nodes", "1", "--base-port", str(private_base_port()), "--data-dir", str(directory)],
    ) as dev:
        url = dev.members()[1][0]
        with Connection(port_of(url)) as connection:
            connection.request("PUT", "/v2/keys/k", {"Content-Type": FORM}, b"value=kept")
        assert dev.end() == 0
    assert "leader" in (directory / "node1.log").read_text()
    with running(tmp_path, ["--data-dir", str(directory)]) as dev:
        assert dev.members()[1][0] == url
        with Connection(port_of(url)) as connection:
            assert b"kept" in connection.request("GET", "/v2/keys/k").body


def port_of(url: str) -> int:
    return int(url.rpartition(":")[2])


def test_a_failed_start_stops_the_cluster_and_shows_the_reason(tmp_path: Path) -> None:
    with running(tmp_path, ["--nodes", "2"], ["--election-timeout", "1"]) as dev:
        dev.wait_for(r"node\d ended by itself, with status 1")
        dev.wait_for(r"  .*election-timeout")
        assert dev.process.wait(DEV_TIMEOUT_SECONDS) == 1
        assert not list(tmp_path.iterdir())
