"""Tests that run vardctl against members that have v2 disabled and v3's auth enabled."""

import re
import shlex

import pytest

from tests.harness.clients.reports import enable_v3_auth, v3_client
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.embed import Cluster, Server


def run(server, line, user="root"):
    environ = {
        "ETCDCTL_ENDPOINTS": server.endpoint,
        "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        "ETCDCTL_USER": f"{user}:{user}" if user else "",
    }
    return run_with_environment(shlex.split(line), environ)


@pytest.fixture(scope="module")
def member():
    with Cluster(enable_v2=False, bcrypt_cost=4, strict_reconfig_check=False) as cluster:
        member = cluster.leader
        enable_v3_auth(member)
        with v3_client(member, "root") as client:
            client.put("/ann/port", "80")
        yield member


@pytest.fixture
def unused_urls():
    """Yields new URLs, because the same one would give a removed member's ID within a second."""
    with Server() as absent:
        absent.stop()
        yield absent.config.listen_peer_urls[0], absent.endpoint


@pytest.mark.parametrize("command", ["member", "--v3 member", "member --v3"])
def test_a_member_is_added_updated_and_removed(command, member, unused_urls):
    first, second = unused_urls
    before = run(member, f"{command} list").out
    assert (before.count("isLeader=true"), before.count("isLeader=false")) == (1, 2)

    added = run(member, f"{command} add new {first}").out
    (id,) = re.findall(r"^Added member named new with ID (\w+) to cluster", added)
    assert f"new={first}" in added
    assert run(member, f"{command} update {id} {second}").status == 0
    assert f"{id}[unstarted]: peerURLs={second}\n" in run(member, f"{command} list").out
    assert run(member, f"{command} remove {id}").out == f"Removed member {id} from cluster\n"
    assert id not in run(member, f"{command} list").out


@pytest.mark.parametrize(
    ("line", "user", "reason"),
    [
        ("member list", "", "give --user"),
        ("member list --v2", "root", "use --v3"),
        ("member add new {url}", "ann", "permission denied"),
        ("member add new nonsense", "root", "URLs are invalid"),
        ("member update 7 {url}", "root", "member not found"),
        ("member update node1 {url}", "root", "not the id of a member"),
        ("member remove node1", "root", "please use its ID"),
    ],
)
def test_a_rejected_member_command_names_the_cause(line, user, reason, member, unused_urls):
    result = run(member, line.format(url=unused_urls[0]), user)
    assert result.status == 1
    assert reason in result.err


def test_cluster_health_checks_each_member(member):
    result = run(member, "cluster-health", "ann")
    assert (result.status, result.out.count("got healthy result")) == (0, 3)


def test_why_explains_v3_alone(member):
    lines = run(member, "why /k").out.splitlines()
    assert {line.split()[0] for line in lines} == {"v3"}


def test_find_searches_v3_alone(member):
    result = run(member, "find port")
    assert (result.out, result.err) == ("v3  /ann/port = 80\n", "")


@pytest.mark.parametrize(
    "line",
    ["get /k", "put /k v", "tree", "dump /k", "history /k", "diff /k@1h", "user list"],
)
def test_a_v2_command_points_to_v3(line, member):
    result = run(member, line)
    assert result.status != 0
    assert "--v3" in result.err
