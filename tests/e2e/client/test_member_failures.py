"""v2 watches on a cluster whose members are killed or paused."""

import contextlib
import itertools
import threading
from collections.abc import Iterator

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server
from vard_http.client import Client, ClusterUnavailable, Item, OutcomeUnknown, Result, watching

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as cluster:
        yield cluster


def urls(*servers: Server) -> list[str]:
    return [server.endpoint.client_url for server in servers]


class Writer(threading.Thread):
    """Creates in-order keys until `enough` is set, without retrying failed writes.

    It writes at most fifty a second, so that the history of 1000 events outlasts a member's
    restart.
    """

    def __init__(self, endpoints: list[str], directory: str) -> None:
        super().__init__()
        self.written: list[str] = []
        self.enough = threading.Event()
        self._endpoints = endpoints
        self._directory = directory

    def run(self) -> None:
        with Client(self._endpoints, timeout=2.0) as client:
            for number in itertools.count():
                with contextlib.suppress(OutcomeUnknown, ClusterUnavailable):
                    self.written.append(
                        client.create_in_order(self._directory, str(number)).node.key
                    )
                if self.enough.wait(0.02):
                    return


def take(watch: Iterator[Item], count: int) -> list[str]:
    """Returns the keys of the next `count` events, and fails on a gap."""
    keys = []
    for item in itertools.islice(watch, count):
        assert isinstance(item, Result), item
        keys.append(item.node.key)
    return keys


def test_no_event_is_lost_or_repeated_when_members_are_killed(
    cluster: Cluster, client_kind: ClientKind
) -> None:
    """The watched member is killed while it is the leader, and then the next member is killed."""
    directory = f"/killed-{client_kind}"
    leader = cluster.leader()
    members = [leader, *cluster.followers()]
    writer = Writer(urls(*members[1:], leader), directory)
    with (
        open_client(client_kind, urls(*members)) as client,
        client.watch(directory, recursive=True) as watch,
    ):
        writer.start()
        seen = take(watch, 20)
        leader.kill()
        seen += take(watch, 50)
        leader.start()
        members[1].kill()
        seen += take(watch, 50)
        members[1].start()
        writer.enough.set()
        writer.join()
        files = [file.key for file in client.get(directory, sorted=True, quorum=True).node.nodes]
        last = client.set(f"{directory}/last", "").node.key
        seen += take(watch, len(files) - len(seen) + 1)
    assert seen == [*files, last]
    assert set(writer.written) <= set(files)


def test_a_watch_fails_over_from_a_paused_member(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watching, "LEADER_CHECK_INTERVAL_SECONDS", 0.3)
    cluster.leader()
    follower, other = cluster.followers()
    with (
        Client(urls(follower, other), timeout=0.5) as client,
        Client(urls(other)) as writer,
        client.watch("/hangs") as watch,
    ):
        first = writer.set("/hangs", "1").node
        item = next(watch)
        assert isinstance(item, Result)
        assert item.node == first
        follower.pause()
        try:
            second = writer.set("/hangs", "2").node
            item = next(watch)
        finally:
            follower.resume()
    assert isinstance(item, Result)
    assert item.node == second


def test_sync_discovers_all_endpoints_from_one_member(
    cluster: Cluster, client_kind: ClientKind
) -> None:
    with open_client(client_kind, urls(cluster.servers[0])) as client:
        assert set(client.sync()) == set(client.endpoints) == set(urls(*cluster.servers))
