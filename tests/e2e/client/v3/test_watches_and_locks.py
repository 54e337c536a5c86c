"""v3 watches, keepalives, mirrors and locks, on etcd and on vard_http."""

import itertools

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import Leader
from vard_http.client.v3 import Client, Compacted, keys

pytestmark = pytest.mark.ci


def test_a_watch_delivers_each_event_once_from_its_start_revision(client: Client) -> None:
    with client.watch("/w/", prefix=True) as events:
        first = client.put("/w/a", "1")
        client.put("/x", "1")
        client.delete("/w/a")
        received = [
            (event.kv.name, event.kv.text, event.deleted) for event in itertools.islice(events, 2)
        ]
        assert received == [("/w/a", "1", False), ("/w/a", "", True)]
        assert events.index == first + 2
    with client.watch("/w/a", revision=first + 1) as events:
        assert next(events).deleted


def test_compaction_is_an_error_that_names_the_revision(client: Client) -> None:
    old = client.put("/c", "1")
    new = client.put("/c", "2")
    client.request("POST", "/v3/kv/compaction", json={"revision": new, "physical": True})
    with client.watch("/c", revision=old) as events, pytest.raises(Compacted) as compacted:
        next(events)
    assert (compacted.value.wanted, compacted.value.revision) == (old, new)


def test_keep_restores_a_deleted_key_and_removes_it_at_the_end(client: Client) -> None:
    with client.keep("/s/1", "here", ttl=1) as keepalive, client.watch("/s/1") as events:
        found = client.get("/s/1")
        assert found is not None
        assert found.text == "here"
        keepalive.set("there")
        assert next(events).kv.text == "there"
        client.revoke(found.lease)
        assert next(events).deleted
        assert next(events).kv.text == "there"  # written again
        client.delete("/s/1")
        assert next(events).deleted
        assert next(events).kv.text == "there"
    assert client.get("/s/1") is None


def test_a_mirror_follows_puts_and_deletions(client: Client) -> None:
    client.put("/config/colour", "blue")
    client.put("/configuration", "")
    with client.mirror("/config") as config:
        assert dict(config) == {"colour": "blue"}
        last = client.put("/config/size", "1")
        while config.revision < last:
            config.wait()
        assert dict(config) == {"colour": "blue", "size": "1"}
        last = client.put("/config/size", "2")
        client.delete("/config/colour")
        while config.revision <= last:
            config.wait()
        assert dict(config) == {"size": "2"}


def test_a_mirror_keeps_the_order_of_the_changes_in_a_revision(client):
    put = keys.put_operation("/config/brief", "", 0)
    delete = {"request_delete_range": keys.key_range("/config/brief", prefix=False)}
    nested = [{"request_txn": {"success": [operation]}} for operation in (put, delete)]
    with client.mirror("/config") as config:
        client.call(keys.commit([], nested))
        config.wait()
        assert dict(config) == {}


def test_a_lock_is_mutually_exclusive(client: Client) -> None:
    with client.lock("job", ttl=5) as one:
        two = client.lock("job", ttl=5)
        assert not two.acquire(timeout=0)
        found = client.get(one.key)
        assert found is not None
        assert one.fencing_index == found.created
        before = one.fencing_index
    assert two.acquire(timeout=TIMEOUT_SECONDS)
    assert two.fencing_index > before
    assert two.held
    two.release()
    assert client.range("job/") == ()


def test_an_election_has_one_leader_at_a_time(client: Client) -> None:
    with client.election("e", ttl=5) as one, client.election("e", ttl=5) as two:
        leaders = two.observe()
        assert next(leaders) is None
        assert one.campaign("one two")
        assert next(leaders) == two.leader() == Leader("one two", one.fencing_index)
        one.resign()
        assert two.campaign("three")
        assert one.leader() == Leader("three", two.fencing_index)
    assert one.leader() is None
