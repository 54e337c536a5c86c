"""The lock queue against a simulated server, with lost responses and expiry."""

import asyncio
from asyncio import CancelledError
from dataclasses import replace

import pytest

from tests.e2e.client.queue_server import QueueServer
from tests.harness.in_process.client_steps import drive
from vard_http.client import ClusterUnavailable, NotHeld
from vard_http.client.key_api import KeyApi
from vard_http.client.recipes.own_key import RETRY_SECONDS
from vard_http.client.recipes.queueing import Queue, QueueEntry
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Await

pytestmark = pytest.mark.ci

TTL = 6  # seconds


@pytest.fixture
def server() -> QueueServer:
    return QueueServer()


def make_entry(server: QueueServer, endpoints: str = "http://a:1") -> QueueEntry:
    queue = Queue(KeyApi(Endpoints(endpoints)), "/_locks/l/")
    return QueueEntry(queue, "me", TTL, timeout=5.0, clock=lambda: server.now)


def test_the_first_entry_holds_the_lock(server: QueueServer) -> None:
    ours = make_entry(server)
    assert server.run(ours.enter())
    assert ours.held
    (key,) = server.keys.values()
    assert ours.first.created_index == key.created
    assert key.value.endswith(" me")


def test_the_next_entry_holds_when_its_predecessor_leaves(server: QueueServer) -> None:
    first = make_entry(server)
    second = make_entry(server)
    server.run(first.enter())
    server.at(server.now + 1, lambda: server.run(first.leave()))
    assert server.run(second.enter())
    assert server.now == pytest.approx(101, abs=0.2)
    assert (second.held, first.held) == (True, False)
    assert second.first.created_index > 11


def test_an_entry_is_refreshed_while_it_waits(server: QueueServer) -> None:
    other = server.join()
    ours = make_entry(server)
    server.at(server.now + 10 * TTL, lambda: server.delete(other))
    assert server.run(ours.enter())
    assert server.log.count("POST") == 1
    assert server.log.count("PUT") >= 20


def test_a_waiter_whose_watch_misses_the_deletion_gets_the_lock(server):
    other = server.join()
    server.at(server.now + 1, lambda: server.keys.pop(other))  # This makes no event.
    assert server.run(make_entry(server).enter(deadline=server.now + 15))


def test_only_the_predecessor_is_watched(server: QueueServer) -> None:
    first = server.join()
    second = server.join()
    ours = make_entry(server)
    server.at(server.now + 1, lambda: server.delete(first))
    listed = len([entry for entry in server.log if entry == "GET"])
    server.at(server.now + 2, lambda: server.delete(second))
    assert server.run(ours.enter())
    # Two listings and one poll: the deletion of the first entry did not wake the watcher.
    assert len([entry for entry in server.log if entry == "GET"]) - listed == 3


def test_an_entry_whose_response_was_lost_is_found_in_the_queue(server: QueueServer) -> None:
    server.lose = ["POST"]
    ours = make_entry(server)
    assert server.run(ours.enter())
    assert (server.log.count("POST"), len(server.keys)) == (1, 1)
    server.run(ours.leave())
    assert not server.keys


def test_a_create_that_never_arrived_is_repeated(server: QueueServer) -> None:
    server.delay = ["POST"]
    assert server.run(make_entry(server).enter())
    assert (server.log.count("POST"), len(server.keys)) == (2, 1)


def test_a_delayed_create_does_not_add_a_second_entry(server: QueueServer) -> None:
    """The delayed request arrives while the entry is waiting, and finds that its key exists."""
    other = server.join()
    server.delay = ["POST"]
    server.at(server.now + 3, server.execute_delayed)
    server.at(server.now + 4, lambda: server.delete(other))
    ours = make_entry(server)
    assert server.run(ours.enter())
    assert [key.created for key in server.keys.values()] == [ours.first.created_index]


def test_a_create_that_arrives_after_acquiring_changes_nothing(server: QueueServer) -> None:
    server.delay = ["POST"]
    ours = make_entry(server)
    assert server.run(ours.enter())
    server.execute_delayed()
    assert len(server.keys) == 1
    server.run(ours.leave())
    assert not server.keys


def test_an_orphan_blocks_others_for_its_ttl_at_most(server: QueueServer) -> None:
    server.delay = ["POST"]
    gone = make_entry(server)
    server.run(gone.enter())
    server.execute_delayed()
    started = server.now
    assert server.run(make_entry(server).enter())
    assert server.now - started <= TTL + 1


def test_waiting_ends_at_its_deadline(server: QueueServer) -> None:
    server.join()
    ours = make_entry(server)
    assert not server.run(ours.enter(deadline=server.now + 3))
    assert server.now == pytest.approx(103, abs=0.2)
    server.run(ours.leave())
    assert len(server.keys) == 1


def test_a_free_lock_is_acquired_with_a_zero_timeout(server: QueueServer) -> None:
    assert server.run(make_entry(server).enter(deadline=server.now))
    assert not server.run(make_entry(server).enter(deadline=server.now))


def test_entering_fails_if_the_cluster_is_down(server: QueueServer) -> None:
    server.down = True
    with pytest.raises(ClusterUnavailable):
        server.run(make_entry(server).enter())


def test_an_entry_that_expired_during_an_outage_is_recreated(server: QueueServer) -> None:
    other = server.join()
    server.at(server.now + 1, lambda: setattr(server, "down", True))
    server.at(server.now + 3 * TTL, lambda: setattr(server, "down", False))
    server.at(server.now + 4 * TTL, lambda: server.delete(other))
    ours = make_entry(server)
    assert server.run(ours.enter())
    assert server.log.count("POST") == 2


def test_a_held_entry_outlives_its_ttl_by_refreshing(server: QueueServer) -> None:
    ours = make_entry(server)
    server.run(ours.enter())
    (key,) = server.keys
    server.at(server.now + 10 * TTL, lambda: server.delete(key))
    assert "deleted" in server.run(ours.keep())
    assert server.now - 100 >= 10 * TTL
    assert not ours.held


def test_a_refresh_whose_response_was_lost_is_repeated(server: QueueServer) -> None:
    ours = make_entry(server)
    server.run(ours.enter())
    (key,) = server.keys
    server.lose = ["PUT", "PUT"]
    server.at(server.now + 2 * TTL, lambda: server.delete(key))
    server.run(ours.keep())
    assert server.now - 100 >= 2 * TTL


def test_the_lock_survives_a_full_disk_for_less_than_its_ttl(server: QueueServer) -> None:
    ours = make_entry(server)
    server.run(ours.enter())
    (key,) = server.keys
    server.at(server.now + 1, lambda: setattr(server, "full", True))
    server.at(server.now + TTL - 1, lambda: setattr(server, "full", False))
    server.at(server.now + 2 * TTL, lambda: server.delete(key))
    server.run(ours.keep())
    assert server.now - 100 >= 2 * TTL


def test_the_lock_counts_as_lost_when_its_ttl_ends_during_an_outage(server: QueueServer) -> None:
    ours = make_entry(server)
    server.run(ours.enter())
    server.down = True
    reason = server.run(ours.keep())
    assert f"for {TTL} s" in reason
    assert not ours.held
    assert server.now - 100 == pytest.approx(TTL, abs=0.5)


def test_a_hanging_cluster_does_not_delay_detecting_the_loss(server: QueueServer) -> None:
    ours = make_entry(server)
    server.run(ours.enter())
    server.hangs = True
    server.run(ours.expire())
    assert server.now - 100 == pytest.approx(TTL, abs=0.5)


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_refreshing_and_leaving_are_sent_to_the_next_member(
    server: QueueServer, method: str
) -> None:
    """Unlike other writes, these are idempotent."""
    ours = make_entry(server, endpoints="http://a:1,http://b:1")
    server.run(ours.enter())
    (key,) = server.keys
    server.lose = [method]
    server.at(server.now + TTL / 2, lambda: server.delete(key))
    if method == "PUT":
        server.run(ours.keep())
        assert server.now == pytest.approx(100 + TTL * 2 / 3)
    else:
        server.run(ours.leave())
    assert server.log.count(method) == 2 + (method == "PUT")


def test_a_release_during_an_outage_is_not_confirmed(server):
    ours = replace(make_entry(server), ttl=60)
    server.run(ours.enter())
    server.down = True
    assert "no member could confirm" in server.run(ours.confirm())
    assert server.now - 100 == pytest.approx(ours.timeout, abs=0.5)


def test_a_client_watches_a_bounded_number_of_locks(server):
    queue = make_entry(server).queue
    *watches, further, later = (
        replace(make_entry(server), queue=queue).watch() for _ in range(102)
    )
    assert all(isinstance((next(watch), watch.send(None))[1], Await) for watch in watches)
    assert server.run(further) is None
    assert server.run(replace(make_entry(server), queue=queue).expire()) is None
    watches[0].close()
    next(later)
    assert isinstance(later.send(None), Await)


def test_a_lock_without_a_watch_is_lost_at_its_ttl_while_a_refresh_hangs(server):
    ours = make_entry(server)
    server.run(ours.enter())
    keep = ours.keep()
    next(keep)
    server.now += TTL

    async def hang(operation, adjust=None):
        await asyncio.Event().wait()

    async def error_of(refresh):
        task = asyncio.create_task(refresh.function(hang))
        for _ in range(10):  # No time is left, so the refresh must end without any timer.
            await asyncio.sleep(0)
        return task.exception()

    error = asyncio.run(error_of(keep.send(None)))
    with pytest.raises(StopIteration, match=f"for {TTL} s"):
        keep.throw(error)


def test_held_is_false_after_the_ttl(server: QueueServer) -> None:
    """Holds even if the refreshing task has not been scheduled in time."""
    ours = make_entry(server)
    server.run(ours.enter())
    server.now += TTL
    assert not ours.held
    assert ours.first.created_index == 11


def test_an_entry_that_is_not_held_has_no_index(server: QueueServer) -> None:
    ours = make_entry(server)
    with pytest.raises(NotHeld):
        _ = ours.first
    server.run(ours.enter())
    server.run(ours.leave())
    with pytest.raises(NotHeld):
        _ = ours.first


@pytest.mark.parametrize("ttl", [0, -1])
def test_a_lock_needs_a_ttl(ttl: int) -> None:
    with pytest.raises(ValueError, match="ttl"):
        QueueEntry(Queue(KeyApi(Endpoints("http://a:1")), "/_locks/l/"), "", ttl, timeout=5.0)


def test_an_interrupted_leave_is_retried_once(server: QueueServer) -> None:
    ours = make_entry(server)
    server.run(ours.enter())
    leaving = ours.leave()
    next(leaving)
    again = leaving.throw(KeyboardInterrupt())
    with pytest.raises(KeyboardInterrupt):
        server.run(leaving, again)
    assert server.keys == {}


def test_a_cancellation_is_raised_although_the_interrupted_deletion_has_worked(server):
    ours = make_entry(server)
    server.run(ours.enter())
    leaving = ours.leave()
    next(leaving)
    server.keys.clear()
    again = leaving.throw(CancelledError())
    with pytest.raises(CancelledError):
        server.run(leaving, again)


def cancel_first_write(entry):
    """Cancels `enter` at its first request, and returns that."""
    writes = []

    async def run(operation, adjust):
        writes.append(next(operation))
        operation.throw(CancelledError())

    with pytest.raises(CancelledError):
        asyncio.run(next(entry.enter()).function(run))
    return writes[0]


@pytest.mark.parametrize("delay", [0.01, 0.3, 0.99])
def test_the_key_of_a_cancelled_write_is_deleted_when_it_appears(server, delay):
    ours = make_entry(server)
    write = cancel_first_write(ours)
    arrival = server.now + delay
    server.at(arrival, lambda: server.execute(write))
    server.run(ours.leave())
    assert (server.keys, len(server.deleted)) == ({}, 1)
    assert server.now <= arrival + RETRY_SECONDS


def test_the_key_of_a_write_without_a_response_is_deleted_when_it_appears(server):
    ours = make_entry(server)
    server.delay.append("POST")

    def cancel(seconds):
        raise CancelledError

    with pytest.raises(CancelledError):
        drive(ours.enter(), server.respond, cancel)
    server.at(server.now + 0.5, server.execute_delayed)
    server.run(ours.leave())
    assert (server.keys, len(server.deleted)) == ({}, 1)


def test_a_cancelled_write_that_never_arrives_costs_about_a_second(server):
    ours = make_entry(server)
    cancel_first_write(ours)
    start = server.now
    server.run(ours.leave())
    assert server.now - start == pytest.approx(1, abs=RETRY_SECONDS)


def test_a_missing_key_does_not_delay_an_ordinary_release(server):
    ours = make_entry(server)
    server.run(ours.enter())
    server.delete(ours.first.key)
    start = server.now
    server.run(ours.leave())
    assert server.now == start
