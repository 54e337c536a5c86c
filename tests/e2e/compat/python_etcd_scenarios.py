"""The python-etcd tests that every v2 server must pass.

test_python_etcd.py runs them on members, and test_gateway.py runs them on v2 emulated over v3.
"""

import threading
from collections.abc import Iterator
from itertools import islice
from typing import Any

import etcd
import etcd.auth
import pytest

from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS


def _is_remainder_of(remaining: int, ttl: int) -> bool:
    """Allows for the time that passes between setting a TTL and reporting it."""
    return ttl - TIMEOUT_SECONDS <= remaining <= ttl


class PythonEtcdScenarios:
    """A test module subclasses this class and provides a `server` fixture."""

    @pytest.fixture
    def client(self, server: Server) -> Iterator[Any]:
        """Deletes all keys, and yields a client."""
        client = etcd.Client(host="127.0.0.1", port=server.port)
        for child in client.read("/").children:
            if child.key:
                client.delete(child.key, recursive=child.dir, dir=child.dir)
        yield client
        client.http.clear()

    def test_set_get_and_update(self, client: Any) -> None:
        assert client.set("/k", "1").action == "set"
        result = client.get("/k")
        assert (result.key, result.value, result.dir) == ("/k", "1", False)
        result.value = "2"
        updated = client.update(result)
        assert (updated.action, updated.value) == ("compareAndSwap", "2")
        assert updated._prev_node.value == "1"
        assert "/k" in client
        assert "/none" not in client
        assert client.read("/k", quorum=True).etcd_index >= updated.modifiedIndex

    def test_result_has_indexes_and_expiration(self, client: Any) -> None:
        written = client.write("/d/k", "1", ttl=1000)
        assert (written.newKey, written.dir, written.action) == (True, False, "set")
        assert written.createdIndex == written.modifiedIndex == written.etcd_index
        assert written.raft_index > 0
        assert written.expiration.endswith("Z")
        result = client.read("/d/k")
        assert not result.newKey
        assert result.createdIndex == written.createdIndex
        assert result.etcd_index >= written.etcd_index
        assert result != written
        # Equality includes the remaining TTL, so it is checked on a key without one.
        client.write("/d/k", "2")
        assert client.read("/d/k") == client.read("/d/k")

    def test_get_subtree_walks_the_tree(self, client: Any) -> None:
        client.write("/d/a", "1")
        client.write("/d/sub/b", "2")
        tree = client.read("/d", recursive=True, sorted=True)
        assert [node.key for node in tree.get_subtree()] == ["/d", "/d/a", "/d/sub", "/d/sub/b"]
        assert [node.key for node in tree.get_subtree(leaves_only=True)] == ["/d/a", "/d/sub/b"]

    def test_api_execute_sends_raw_requests(self, client: Any) -> None:
        response = client.api_execute("/v2/keys/k", "PUT", params={"value": "1"})
        assert (response.status, client.get("/k").value) == (201, "1")
        member = {"peerURLs": ["http://127.0.0.1:7"]}
        with pytest.raises(etcd.EtcdException, match="Method Not Allowed"):
            client.api_execute_json("/v2/members", "PATCH", params=member)
        with pytest.raises(etcd.EtcdException, match="not supported"):
            client.api_execute("/v2/keys/k", "PATCH")

    def test_features_that_python_etcd_dropped_raise(self, client: Any) -> None:
        with pytest.raises(NotImplementedError, match="Election"):
            client.election  # noqa: B018
        with pytest.raises(NotImplementedError, match="Lock"):
            client.get_lock("/k")
        for kind in (etcd.auth.EtcdUser, etcd.auth.EtcdRole):
            with pytest.raises(AttributeError):
                kind.new(client, {kind.entity: "x"})

    @pytest.mark.parametrize(
        ("error", "call"),
        [
            (etcd.EtcdKeyNotFound, lambda client: client.read("/none")),
            (etcd.EtcdAlreadyExist, lambda client: client.write("/k", "2", prevExist=False)),
            (etcd.EtcdCompareFailed, lambda client: client.test_and_set("/k", "2", "wrong")),
            (etcd.EtcdCompareFailed, lambda client: client.write("/k", "2", prevIndex=1)),
            (etcd.EtcdNotFile, lambda client: client.write("/d", "2")),
            (etcd.EtcdNotFile, lambda client: client.delete("/d")),
            (etcd.EtcdNotDir, lambda client: client.write("/k/below", "2")),
            (etcd.EtcdDirNotEmpty, lambda client: client.delete("/d", dir=True)),
            (etcd.EtcdRootReadOnly, lambda client: client.write("/", "2")),
            (etcd.EtcdValueError, lambda client: client.write("/k", "2", ttl="x")),
        ],
    )
    def test_errors_map_to_exception_classes(self, client: Any, error: Any, call: Any) -> None:
        client.write("/k", "1")
        client.write("/d/x", "1")
        with pytest.raises(error):
            call(client)

    @pytest.mark.parametrize(
        ("code", "error"),
        [(301, etcd.EtcdLeaderElectionInProgress), (400, etcd.EtcdWatcherCleared)],
    )
    def test_codes_that_etcd_never_sends_map_to_exception_classes(
        self, code: int, error: type[Exception]
    ) -> None:
        assert etcd.EtcdError.error_exceptions[code] is error
        with pytest.raises(error):
            etcd.EtcdError.handle({"errorCode": code})

    @pytest.mark.parametrize(
        ("base", "call"),
        [
            (etcd.EtcdKeyError, lambda client: client.read("/none")),
            (etcd.EtcdValueError, lambda client: client.test_and_set("/k", "2", "wrong")),
            (etcd.EtcdException, lambda client: client.delete("/none")),
        ],
    )
    def test_exceptions_have_a_base_class_and_a_payload(
        self, client: Any, base: Any, call: Any
    ) -> None:
        client.write("/k", "1")
        with pytest.raises(base) as caught:
            call(client)
        assert caught.value.payload["index"] > 0

    def test_test_and_set_and_conditional_deletion(self, client: Any) -> None:
        client.write("/k", "1")
        assert client.test_and_set("/k", "2", "1").value == "2"
        with pytest.raises(etcd.EtcdCompareFailed):
            client.delete("/k", prevValue="1")
        assert client.delete("/k", prevValue="2").action == "compareAndDelete"

    def test_pop_returns_what_it_deletes(self, client: Any) -> None:
        client.write("/k", "1")
        assert client.pop("/k").value == "1"
        assert "/k" not in client

    def test_directories_and_their_leaves(self, client: Any) -> None:
        assert client.write("/d", None, dir=True).dir
        client.write("/d/a", "1")
        client.write("/d/sub/b", "2")
        everything = client.read("/d", recursive=True, sorted=True)
        assert [(leaf.key, leaf.value) for leaf in everything.leaves] == [
            ("/d/a", "1"),
            ("/d/sub/b", "2"),
        ]
        assert [child.key for child in client.read("/d", sorted=True).children] == [
            "/d/a",
            "/d/sub",
        ]
        assert client.delete("/d", recursive=True).action == "delete"

    def test_appended_keys_are_in_order(self, client: Any) -> None:
        written = [client.write("/q", value, append=True).key for value in "abc"]
        assert written == sorted(written)
        assert [leaf.value for leaf in client.read("/q", sorted=True).leaves] == ["a", "b", "c"]

    def test_ttl_can_be_set_refreshed_and_removed(self, client: Any) -> None:
        assert _is_remainder_of(client.write("/k", "1", ttl=1000).ttl, 1000)
        refreshed = client.refresh("/k", ttl=2000)
        assert refreshed.value == "1"
        assert _is_remainder_of(refreshed.ttl, 2000)
        refreshed = client.write("/k", None, ttl=3000, refresh=True, prevExist=True)
        assert refreshed.value == "1"
        assert _is_remainder_of(refreshed.ttl, 3000)
        assert client.write("/k", "1").ttl is None

    def test_watches_replay_history_and_time_out(self, client: Any) -> None:
        first = client.write("/w/a", "1").modifiedIndex
        client.write("/w/b", "2")
        assert client.watch("/w", index=first, recursive=True, timeout=TIMEOUT_SECONDS).value == "1"
        later = client.read(
            "/w", wait=True, waitIndex=first + 1, recursive=True, timeout=TIMEOUT_SECONDS
        )
        assert later.value == "2"
        events = islice(client.eternal_watch("/w", index=first, recursive=True), 2)
        assert [event.value for event in events] == ["1", "2"]
        with pytest.raises(etcd.EtcdWatchTimedOut):
            client.watch("/w/a", timeout=0.2)

    def test_an_expiry_ends_a_watch(self, client: Any) -> None:
        written = client.write("/w", "1", ttl=1)
        event = client.watch("/w", index=written.modifiedIndex + 1, timeout=TIMEOUT_SECONDS)
        assert event.action == "expire"

    def test_lock_is_exclusive_and_passes_to_a_waiter(self, client: Any, server: Server) -> None:
        other = etcd.Client(host="127.0.0.1", port=server.port)
        holder = etcd.Lock(client, "job")
        waiter = etcd.Lock(other, "job")
        assert holder.acquire(lock_ttl=1000)
        assert holder.is_acquired
        assert not waiter.acquire(blocking=False)
        thread = threading.Thread(target=waiter.acquire, kwargs={"timeout": TIMEOUT_SECONDS})
        thread.start()
        holder.release()
        thread.join(TIMEOUT_SECONDS)
        assert waiter.is_acquired
        waiter.release()
        with etcd.Lock(client, "job") as held:
            assert held.is_acquired

    @pytest.mark.filterwarnings("ignore:The 'warn' method is deprecated")
    def test_lock_can_be_resumed_by_its_uuid(self, client: Any) -> None:
        held = etcd.Lock(client, "job")
        held.acquire()
        again = etcd.Lock(client, "job")
        with pytest.raises(ValueError, match="Inexistent"):
            again.uuid = "none"
        again.uuid = held.uuid
        assert again.lock_key == held.lock_key
        assert again.acquire(blocking=False, lock_ttl=1000)
        again.release()
        assert not held.is_acquired

    def test_waiter_fails_if_its_lock_key_is_deleted(self, client: Any, server: Server) -> None:
        other = etcd.Client(host="127.0.0.1", port=server.port)
        holder = etcd.Lock(client, "job")
        waiter = etcd.Lock(other, "job")
        holder.acquire()
        assert not waiter.acquire(blocking=False)
        client.delete(waiter.lock_key)
        # acquire() calls this method to wait for the lock.
        with pytest.raises(etcd.EtcdLockExpired):
            waiter._acquired(timeout=TIMEOUT_SECONDS)
        holder.release()
