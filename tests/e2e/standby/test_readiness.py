"""Either the dry run refuses with the true reason, or the takeover succeeds.

STANDBY_COMBINATIONS=all tries every path to the source with every shape of it.
"""

import itertools
import os
import re
import subprocess
from contextlib import ExitStack, closing, suppress

import pytest

from loadtest.client import RequestFailed, request
from loadtest.link import Link
from tests.harness.clients.reports import send
from tests.harness.clients.v3 import post_v3, put
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, start_server
from tests.harness.servers.processes import Server as Process
from tests.harness.servers.standby import (
    CHECK_ERRORS,
    ETCD_FLAGS,
    await_status,
    content,
    enable_auth,
    etcdctl,
    fails,
    hidden_address,
    kill_command,
    succeeds,
    url_of,
    vardctl,
)
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until
from vard_http._backup.etcd.apply_rules import has_open_rpcs, parse_release
from vard_http.embed import Server

pytestmark = pytest.mark.etcd

DRY_RUN = ("standby", "takeover", "--dry-run")

PATHS = ("nothing", "balancer", "only a balancer", "proxy", "forwarded ports", "slow link")
TRAITS = ("auth", "learner", "dead member", "little headroom")
SHAPES = [shape for count in range(5) for shape in itertools.combinations(TRAITS, count)]

if os.environ.get("STANDBY_COMBINATIONS") == "all":
    COMBINATIONS = list(itertools.product(PATHS, SHAPES))
else:
    COMBINATIONS = list(zip(itertools.cycle(PATHS), [TRAITS[:3], *SHAPES[:4], *SHAPES[5:8:2]]))


class Balancer(Link):
    """Takes the members in turn, and cuts the connections to those that fail /health."""

    def __init__(self, servers):
        self._turns = itertools.cycle([server.port for server in servers])
        super().__init__(0)

    def next_port(self):
        return next(self._turns)

    def reaches(self, port):
        with suppress(RequestFailed):
            return request(port, "GET", "/health").status == 200
        return False


def start_source(stack, path, shape):
    """Returns the running voters, and all running members."""
    flags = [*ETCD_FLAGS, "--strict-reconfig-check=false"]
    if path in ("only a balancer", "forwarded ports"):
        flags.append(stack.enter_context(hidden_address()))
    cluster = stack.enter_context(closing(Cluster("etcd", 3, flags)))
    cluster.start()
    leader = cluster.leader()
    put(leader, "k", "v" * 1_000_000 if "little headroom" in shape else "v")
    learners = []
    if "learner" in shape:
        endpoint = Endpoint("learner")
        post_v3(leader, "cluster/member/add", peerURLs=[endpoint.peer_url], isLearner=True)
        for server in cluster.servers:
            post_v3(server, "kv/range", key="AA==")  # Each has applied the addition afterwards.
        members = f"{cluster.initial_cluster},learner={endpoint.peer_url}"
        options = {"initial_cluster": members, "initial_cluster_state": "existing"}
        learners.append(
            stack.enter_context(Process("etcd", endpoint, extra_flags=flags, **options))
        )
        learners[0].spawn()

        def has_joined():
            listed = post_v3(leader, "cluster/member/list")["members"]
            assert all(member.get("name") for member in listed)

        wait_until(has_joined, stops_raising=CHECK_ERRORS)
    if "dead member" in shape:
        cluster.followers()[0].kill()
    if "auth" in shape:
        enable_auth(leader)
    return cluster.alive(), cluster.alive() + learners


def connect(stack, path, voters, members):
    """Returns the value of --standby-of."""
    if path == "nothing":
        return list(map(url_of, voters))
    if "balancer" in path:
        return [stack.enter_context(Balancer(voters)).url]
    if path == "proxy":
        port = lease_port()
        stack.callback(port.release)
        flags = [
            f"--endpoints=127.0.0.1:{voters[0].port}",
            f"--listen-addr=127.0.0.1:{port.port}",
            f"--advertise-client-url=127.0.0.1:{port.port}",
        ]
        proxy = subprocess.Popen(["etcd", "grpc-proxy", "start", *flags])
        stack.enter_context(proxy)
        stack.callback(proxy.kill)
        return [url_of(port)]
    delay_seconds = 0.02 if path == "slow link" else 0
    return [stack.enter_context(Link(each.port, delay_seconds)).url for each in members]


def lower_quota(server):
    """Leaves the member with 4% of its quota."""
    size = int(re.search(r'"dbSize":(\d+)', etcdctl(server, "endpoint", "status", "-w=json"))[1])
    server.extra_flags += (f"--quota-backend-bytes={int(size / 0.96)}",)
    server.restart()


@pytest.mark.parametrize(("path", "shape"), COMBINATIONS, ids=str)
@pytest.mark.usefixtures("as_etcd_3_6")
def test_ready_means_that_it_works(path, shape):
    with ExitStack() as stack:
        voters, members = start_source(stack, path, shape)
        urls = connect(stack, path, voters, members)
        standby = stack.enter_context(Server(standby_of=urls, standby_user="root:secret"))
        await_status(standby, healthy=True)
        reasons = {"proxy": "gRPC proxy", "only a balancer": "load balancer"}
        if "little headroom" in shape and path not in reasons:
            lower_quota(voters[0])
            reasons[path] = "close to its quota"
        if path in reasons:

            def is_refused():
                assert reasons[path] in fails(standby, *DRY_RUN)

            wait_until(is_refused, stops_raising=CHECK_ERRORS)
            return
        options = []
        if path == "forwarded ports":
            assert "--source-direct" in fails(standby, *DRY_RUN)
            options = ["--source-direct"]
        assert "writes will pause" in succeeds(standby, *DRY_RUN, *options)
        takeover = ("standby", "takeover", "--yes", *options, "--stop-source")
        assert "exit status 1" in fails(standby, *takeover, "false")
        succeeds(voters, "put", "--v3", "k", "after the abort")
        expected = content(voters[0])
        await_status(standby, healthy=True)
        succeeds(standby, *takeover, kill_command(*members))
        assert content(standby) == expected


@pytest.mark.parametrize("kind", ["etcd", "vard"])
def test_each_setting_that_differs_is_named_until_it_is_equal(kind):
    settings = {
        "enable-v2": "false",
        "max-request-bytes": "4000000",
        "max-txn-ops": "129",
        "quota-backend-bytes": "3000000000",
        "auto-compaction-retention": "1h",
    }
    with start_server(kind, [f"--{name}={value}" for name, value in settings.items()]) as old:
        post_v3(old, "kv/compaction", revision=put(old, "k", "v"), physical=True)
        before = content(old)
        with Server(standby_of=url_of(old), claim_version="3.4.1") as standby:
            await_status(standby, healthy=True)
            result = vardctl(standby, *DRY_RUN)
        assert "except for the warnings" in result.out
        settings["claim-version"] = re.search(r"--claim-version=(\S+)", result.err)[1]
        assert set(re.findall(r"--([\w-]+)", result.err)) == settings.keys()
        equal = {name.replace("-", "_"): value for name, value in settings.items()}
        with Server(standby_of=url_of(old), **equal) as standby:
            await_status(standby, healthy=True)
            result = vardctl(standby, *DRY_RUN)
        assert (result.status, result.err) == (0, "")
        assert content(old) == before, "probing the limits has changed the source"


@pytest.mark.usefixtures("as_etcd_3_6")
def test_a_source_with_auth_is_not_opened_through_v2():
    with start_server("etcd", ETCD_FLAGS) as etcd:
        enable_auth(etcd)
        with Server(standby_of=url_of(etcd), standby_user="root:secret") as standby:
            await_status(standby, healthy=True)
            assert vardctl(standby, *DRY_RUN).status == 0
            assert send(standby, "GET", "/v2/keys")[0] == 401


def test_both_imports_warn_of_clients_without_a_token(etcd, tmp_path):
    version = parse_release(post_v3(etcd, "maintenance/status")["version"])
    put(etcd, "k", "v")
    enable_auth(etcd)
    before = content(etcd)
    with Server(standby_of=url_of(etcd), standby_user="root:secret") as standby:
        await_status(standby, healthy=True)
        vardctl(standby, *DRY_RUN)
    assert content(etcd) == before, "following or the dry run has changed the source"
    with Server() as target:
        source = ("--from", url_of(etcd), "--from-user=root:secret")
        outputs = [run("import", *source, "--to", url_of(target))]
    etcd.kill()
    directories = ("--data-dir", etcd.directory / "data", "--into", tmp_path / "new")
    outputs.append(run("import", *directories, "--etcd-version", ".".join(map(str, version))))
    assert ["Patroni" in output for output in outputs] == [has_open_rpcs(version)] * 2
