"""Tests of watches that start before the server's event history, on etcd and vard_http."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import Client, EventIndexCleared, Result, Resync

pytestmark = pytest.mark.ci


@pytest.fixture(scope="session")
def cleared_index(server: Server) -> Iterator[int]:
    """Yields an index that has dropped out of the server's history of 1000 events."""
    with Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        index = client.get("/").etcd_index
        with ThreadPoolExecutor(16) as pool:  # concurrent writes share their fsyncs
            list(pool.map(lambda number: client.set("/aged", number), range(1001)))
        yield index


def test_a_gap_yields_a_resync_and_then_the_later_events(
    client: Client, cleared_index: int
) -> None:
    client.set("/d/a", "1")
    with client.watch("/d", recursive=True, after_index=cleared_index) as watch:
        gap = next(watch)
        assert isinstance(gap, Resync)
        assert gap.lost_from == cleared_index + 1
        assert gap.node is not None
        assert [(leaf.key, leaf.value) for leaf in gap.node.leaves()] == [("/d/a", "1")]
        later = client.set("/d/b", "2")
        event = next(watch)
        assert isinstance(event, Result)
        assert event.node == later.node
        assert gap.etcd_index < later.etcd_index == watch.index


def test_a_gap_may_be_raised_instead(client: Client, cleared_index: int) -> None:
    watch = client.watch("/d", after_index=cleared_index, on_gap="raise")
    with pytest.raises(EventIndexCleared):
        next(watch)


def test_events_in_the_history_are_delivered_one_by_one(client: Client, cleared_index: int) -> None:
    first = client.set("/h", "1")
    client.set("/other", "1")
    client.refresh("/h", ttl=100)
    client.set("/h", "2")
    client.delete("/h")
    watch = client.watch("/h", after_index=first.etcd_index - 1)
    actions = []
    for item in watch:
        assert isinstance(item, Result)
        actions.append((item.action, item.node.value))
        if item.action == "delete":
            break
    assert actions == [("set", "1"), ("set", "2"), ("delete", None)]


def test_a_watch_starts_at_the_time_of_the_call(client: Client) -> None:
    client.set("/w", "before")
    with client.watch("/w") as watch:
        client.set("/w", "after")
        item = next(watch)
    assert isinstance(item, Result)
    assert item.node.value == "after"
