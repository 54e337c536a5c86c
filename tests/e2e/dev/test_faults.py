"""Tests that type fault commands into a three-member `vard-http dev` cluster."""

import json
from collections.abc import Iterator

import pytest

from tests.harness.clients.wire import FORM, Connection, ReadTimeout
from tests.harness.servers.dev import DEV_TIMEOUT_SECONDS, Dev, running
from tests.harness.waiting import wait_until
from vard_http.client import ClientError, ClusterUnavailable, v3


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    with running(tmp_path_factory.mktemp("faults"), ["--nodes", "3"]) as dev:
        yield dev


@pytest.fixture(scope="module")
def ports(dev: Dev) -> dict[int, int]:
    return {n: int(url.rpartition(":")[2]) for n, (url, _) in dev.members().items()}


@pytest.fixture
def leader(dev: Dev, ports: dict[int, int]) -> int:
    """Returns the current leader. Each test must leave the cluster healthy."""
    return dev.leader()


def put(port: int, seconds: float = DEV_TIMEOUT_SECONDS) -> int:
    """Returns the status of a write. Raises ReadTimeout without a response within `seconds`."""
    with Connection(port, timeout=seconds) as connection:
        return connection.request("PUT", "/v2/keys/k", {"Content-Type": FORM}, b"value=1").status


def raft(port: int) -> dict[str, object]:
    with Connection(port) as connection:
        body = connection.request("GET", "/debug/vars").body
    status = json.loads(body)["raft.status"]
    assert isinstance(status, dict)
    return status


@pytest.mark.ci
def test_a_killed_leader_is_replaced(dev: Dev, ports: dict[int, int], leader: int) -> None:
    dev.send("kill leader")
    dev.wait_for(f"node{leader} ended by signal 9")
    dev.wait_for(f"no leader: node{leader} leads no more")
    change = dev.wait_for(
        rf"leader node{leader} -> node(\d), term (\d+), (\d+\.\d\d) s without one"
    )
    new = int(change[1])
    assert raft(ports[new])["raftState"] == "StateLeader"
    assert raft(ports[new])["term"] == int(change[2])
    assert float(change[3]) > 0.3
    dev.send("status")
    dev.wait_for(rf".*; leader node{new}, .*; down: node{leader}$")
    dev.wait_for(rf"  node{leader} down ")
    dev.send(f"restart {leader}")
    dev.wait_for("all nodes are healthy")


def test_a_cluster_without_a_majority_recovers_with_every_write(
    dev: Dev, ports: dict[int, int], leader: int
) -> None:
    """These are the steps of docs/start/quickstart.md."""
    with v3.Client([f"127.0.0.1:{port}" for port in ports.values()]) as client:
        wait_until(lambda: client.put("first", "hello"), stops_raising=(ClientError,))
        dev.send("kill leader")
        dev.wait_for(rf"leader node{leader} -> node\d")
        wait_until(lambda: client.put("second", "survived"), stops_raising=(ClientError,))
        dev.send("kill leader")
        dev.wait_for(r"node\d ended by signal 9")
        with pytest.raises(ClusterUnavailable):
            client.put("unacknowledged", "")
        dev.send("restart all")
        dev.wait_for("all nodes are healthy")
        stored = wait_until(lambda: client.range("first", "t"), stops_raising=(ClientError,))
    assert [kv.text for kv in stored] == ["hello", "survived"]


def test_a_partitioned_leader_acknowledges_nothing_and_follows_when_healed(
    dev: Dev, ports: dict[int, int], leader: int
) -> None:
    dev.send("partition leader")
    dev.wait_for(f"node{leader} cut off from node")
    new = int(dev.wait_for(rf"leader node{leader} -> node(\d)")[1])
    assert put(ports[new]) in (200, 201)
    with pytest.raises(ReadTimeout):
        put(ports[leader], seconds=0.5)
    assert raft(ports[leader])["raftState"] != "StateLeader"
    dev.send(f"heal {leader}")
    dev.wait_for(f"the links of node{leader} are whole")
    dev.wait_for(rf"all nodes are healthy; ready; leader node{new}, ")
    assert put(ports[leader]) in (200, 201)
    states = [raft(port)["raftState"] for port in ports.values()]
    assert states.count("StateLeader") == 1


def test_a_paused_node_is_unhealthy_until_it_continues(
    dev: Dev, ports: dict[int, int], leader: int
) -> None:
    follower = min(ports.keys() - {leader})
    dev.send(f"pause {follower}")
    dev.wait_for(f"node{follower} paused")
    dev.send("status")
    dev.wait_for(f"2 of 3 healthy; leader node{leader}, .*; paused: node{follower}$")
    dev.send(f"continue {follower}")
    dev.wait_for(f"node{follower} runs")
    dev.wait_for("all nodes are healthy")


def test_one_direction_of_a_link_can_be_cut(dev: Dev, ports: dict[int, int], leader: int) -> None:
    follower = min(ports.keys() - {leader})
    dev.send(f"cut {leader} {follower}")
    dev.wait_for(f"node{follower} does not hear node{leader} any more")
    dev.send("status")
    dev.wait_for(f"  node{leader} .* cut from {follower} ")
    dev.send("heal")
    dev.wait_for("the links of all are whole")


def test_log_lines_can_be_hidden_and_shown(dev: Dev, ports: dict[int, int], leader: int) -> None:
    dev.send("logs none")
    dev.wait_for("log lines shown: none")
    line_count = len(dev.output)
    dev.send("kill 1")
    dev.wait_for("node1 ended by signal 9")
    assert not [line for line in dev.output[line_count:] if " | " in line]
    dev.send("logs info")
    dev.send("restart 1")
    dev.wait_for(r"node1 \| \d\d:\d\d:\d\d\.\d{3} I start: member id=node1 ")
    dev.wait_for("all nodes are healthy")


def test_an_unknown_command_is_reported(dev: Dev, ports: dict[int, int]) -> None:
    dev.send("explode 1")
    dev.wait_for("no command 'explode 1'")
    dev.send("help")
    dev.wait_for(r"partition N\.\.\.")


def test_the_writer_reports_the_gap_of_an_election(dev: Dev, leader: int) -> None:
    dev.send("write on")
    dev.wait_for("writing to")
    dev.send("kill leader")
    dev.wait_for(f"no leader: node{leader} leads no more")
    gap = dev.wait_for(r"writes are acknowledged again, after a gap of (\d+) ms")
    assert int(gap[1]) >= 250
    dev.send("write off")
    assert int(dev.wait_for(r"no more writes; writer: (\d+) acknowledged")[1]) > 0
    dev.send(f"start {leader}")
    dev.wait_for("all nodes are healthy")
