"""Runs the scripts of the guide to curl against both servers."""

import json
import os
import signal

import pytest

from tests.e2e.client.clusters import PASSWORD
from tests.harness.clients.shell_guide import CHECKS, ShellGuide
from tests.harness.servers.processes import start_server
from vard_http.client import Client


@pytest.fixture(scope="module", params=[pytest.param("etcd", marks=pytest.mark.etcd), "vard"])
def guide(request, tmp_path_factory):
    """The scripts log in as a user who has only the keys below /shop/."""
    with start_server(request.param) as server:
        url = server.endpoint.client_url
        with Client(url, username="root", password=PASSWORD) as root:
            root.add_user("root", PASSWORD)
            root.add_role("shop", read=["/shop/*"], write=["/shop/*"])
            root.add_user("shop", PASSWORD, roles=["shop"])
            root.enable_auth()
            root.revoke_permissions("guest", read=["/*"], write=["/*"])
        variables = {"ETCDCTL_ENDPOINTS": url, "ETCDCTL_USER": f"shop:{PASSWORD}"}
        yield ShellGuide(tmp_path_factory.mktemp("scripts"), variables)


@pytest.mark.parametrize("check", CHECKS)
def test_a_script_does_what_the_guide_says(guide, check):
    check(guide)


def test_the_watch_loop_reads_everything_after_a_gap(server, tmp_path):
    guide = ShellGuide(tmp_path, {"ETCDCTL_ENDPOINTS": server.endpoint.client_url})
    with guide.running("watch.sh") as watch:
        watch.stdout.readline()
        os.killpg(watch.pid, signal.SIGSTOP)
        guide.request("PUT", "/shop/k?value=[1-1010]")
        os.killpg(watch.pid, signal.SIGCONT)
        events = map(json.loads, watch.stdout)
        state = next(event for event in events if event["action"] == "get")
        assert [node["value"] for node in state["node"]["nodes"]] == ["1010"]
    guide.request("DELETE", "/shop/?recursive=true")


@pytest.mark.ci
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_script_works_while_its_first_member_is_down(server, tmp_path, fault):
    with start_server("vard") as first:
        getattr(first, fault)()
        urls = f"{first.endpoint.client_url},{server.endpoint.client_url}"
        guide = ShellGuide(tmp_path, {"ETCDCTL_ENDPOINTS": urls})
        assert json.loads(guide.request("PUT", "/other?value=v"))["node"]["value"] == "v"


def test_the_password_is_in_no_command_line(guide):
    spy = 'curl() { echo "$@"; command curl "$@"; }; . ./etcd.sh; etcd PUT /shop/k -d value=v'
    arguments, response = guide.output("-c", spy).splitlines()
    assert json.loads(response)["node"]["value"] == "v"
    assert PASSWORD not in arguments
    assert "Basic" not in arguments
