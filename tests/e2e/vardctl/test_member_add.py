"""`vardctl member add` warns before it adds a voter without which there is no quorum."""

import re

import pytest

from tests.e2e.vardctl.child_process import PtyProcess
from tests.harness.clients.v2 import write
from tests.harness.clients.vardctl import run
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until

WARNING = "has no quorum until"


@pytest.fixture
def new():
    endpoint = Endpoint("new")
    yield endpoint
    endpoint.release()


def add(server, endpoint, *flags):
    result = run(server, "member", "add", *flags, endpoint.name, endpoint.peer_url)
    assert result.status == 0, result.err
    return result


@pytest.mark.parametrize(
    ("kind", "flags"),
    [
        ("vard", []),
        ("vard", ["--enable-v2=false"]),
        pytest.param("etcd", [], marks=pytest.mark.etcd),
    ],
)
def test_a_script_is_warned_and_goes_on(kind, flags, new):
    with start_server(kind, flags) as server:
        result = add(server, new)
        assert WARNING in result.err
        assert result.out.startswith("Added member named new")


def test_a_terminal_is_asked_and_the_advice_keeps_the_quorum(new):
    with start_server("vard") as server:
        with PtyProcess(server, "member", "add", "new", new.peer_url) as terminal:
            advice = terminal.wait_for_line(r"\s+vardctl member add .*")
            terminal.type("\n")
            terminal.wait_for_line(".*nothing was changed")
        with PtyProcess(server, *advice.split()[1:]) as terminal:
            terminal.wait_for_line("Waiting until new has started.*")
            write(server, "key", "1")
        # If the URL was mistyped, the learner can be removed.
        (learner,) = re.findall(r"with ID (\w+)", terminal.output)
        assert run(server, "member", "remove", learner).status == 0


@pytest.mark.parametrize(("flags", "typed"), [(["--yes"], ""), ([], "y\n")])
def test_a_terminal_may_insist(flags, typed, new):
    with (
        start_server("vard") as server,
        PtyProcess(server, "member", "add", *flags, "new", new.peer_url) as terminal,
    ):
        terminal.type(typed)
        terminal.wait_for_line(".*Added member named new.*")


def test_a_running_learner_does_not_count(new):
    with start_server("vard") as server:
        endpoint = Endpoint("learner")
        result = add(server, endpoint, "--learner")
        assert not result.err
        (members,) = re.findall(r'CLUSTER="(.*)"', result.out)
        with Server(
            "vard", endpoint, initial_cluster=members, initial_cluster_state="existing"
        ) as learner:
            learner.spawn()
            wait_until(lambda: "name=learner" in run(server, "member", "list").out, "its start")
            assert WARNING in run(server, "--no-sync", "member", "add", "new", new.peer_url).err


@pytest.mark.parametrize("is_one_down", [False, True])
def test_three_members_are_warned_only_if_one_is_down(is_one_down, new):
    with stable_cluster("--strict-reconfig-check=false") as cluster:
        leader, follower, _ = leader_first(cluster)
        if is_one_down:
            follower.kill()
        assert (WARNING in add(leader, new).err) == is_one_down
