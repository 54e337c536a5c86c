"""The ports, flags and environment that `vard-http dev` gives its members."""

import socket
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.harness.servers.dev_support import private_base_port
from tests.harness.servers.ports import lease_port
from vard_http._cli.dev.plan import Plan, PlanError, environment, reserve


def test_the_ports_of_the_nodes_are_a_step_apart() -> None:
    endpoints = Plan(3, 12379, 10000).endpoints
    assert [e.client_url for e in endpoints] == [
        "http://127.0.0.1:12379",
        "http://127.0.0.1:22379",
        "http://127.0.0.1:32379",
    ]
    # A real member with this URL printed this ID.
    assert endpoints[0].member_id == "ddd67b312462fd7b"
    assert [e.peer_port for e in endpoints] == [12380, 22380, 32380]


def test_a_node_advertises_the_proxy_and_listens_on_a_private_port(tmp_path: Path) -> None:
    plan = Plan(2, 1000)
    command = plan.command(plan.endpoints[1], tmp_path, ["--debug"])
    flags = dict(zip(command[4::2], command[5::2], strict=True))
    assert flags["--listen-peer-urls"] == "http://127.0.0.1:1012"
    assert flags["--initial-advertise-peer-urls"] == "http://127.0.0.1:1011"
    assert flags["--initial-cluster"] == ("node1=http://127.0.0.1:1001,node2=http://127.0.0.1:1011")
    assert command[3] == "--debug"  # the plan's own flags follow and override it


def test_ports_above_65535_are_rejected() -> None:
    with pytest.raises(PlanError, match="ports 50000 to 70003: 1 to 65535 are possible"):
        Plan(3, 50000, 10000)


def test_configuration_variables_are_not_passed_to_nodes() -> None:
    given = {"PATH": "p", "ETCD_NAME": "n", "VARD_CLUSTER": "c", "NOTIFY_SOCKET": "s"}
    assert environment(given) == {"PATH": "p"}


def reserved(requested: Mapping[str, int], directory: Path) -> Plan:
    """Reserves a plan and releases its ports."""
    plan, sockets = reserve(requested, directory)
    for listener in sockets:
        listener.close()
    return plan


def test_ports_are_remembered_with_the_data(tmp_path: Path) -> None:
    plan = reserved({"nodes": 2, "step": 7, "base_port": private_base_port()}, tmp_path)
    assert reserved({}, tmp_path) == reserved({"nodes": 2}, tmp_path) == plan
    with pytest.raises(PlanError, match=r"made with --nodes 2 --base-port \d+ --port-step 7: "):
        reserve({"nodes": 3}, tmp_path)


def test_two_clusters_do_not_get_the_same_ports(tmp_path: Path) -> None:
    (tmp_path / "1").mkdir()
    (tmp_path / "2").mkdir()
    first, sockets = reserve({}, tmp_path / "1")
    try:
        second = reserved({}, tmp_path / "2")
    finally:
        for listener in sockets:
            listener.close()
    ports = [{e.client_port for e in plan.endpoints} for plan in (first, second)]
    assert not ports[0] & ports[1]


def test_a_given_port_that_is_taken_is_an_error(tmp_path: Path) -> None:
    lease = lease_port()
    with socket.create_server(("127.0.0.1", lease.port)), pytest.raises(PlanError, match="in use"):
        reserve({"nodes": 1, "base_port": lease.port}, tmp_path)
    lease.release()
