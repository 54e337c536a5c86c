"""Tests that upgrade members from earlier releases, whose archived source they run."""

from __future__ import annotations

import json
import random
from base64 import b64decode
from contextlib import closing
from pathlib import Path

import pytest

from loadtest.releases import VERSIONS, has_v3, source_of
from tests.harness.clients import v3, vardctl
from tests.harness.clients.load import writing
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v2 import list_keys, wait_converged, write
from tests.harness.samples.upgrade_data import (
    KEYS,
    change_keys,
    compact,
    current_revision,
    differences,
    flush_rows,
    now_ms,
    observe,
    old_row_count,
)
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first
from tests.harness.waiting import wait_until
from vard_http._protobuf import administration as admin
from vard_http._protobuf.messages import (
    Headed,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from vard_http._replica.disk.snapshotter import RETAINED_LOG_BYTES


@pytest.fixture(scope="module")
def release() -> Path:
    return source_of("0.5.0")


def kill_after_first_write(server: Server) -> None:
    """Starts a member, and kills it as soon as it has changed its database file."""
    file = server.directory / "data" / "vard.db"
    modified = file.stat().st_mtime_ns
    server.spawn()
    wait_until(lambda: file.stat().st_mtime_ns != modified, "the database is changed")
    server.kill()


def is_migrated(server: Server) -> bool:
    """Restarts a member, and returns whether it had migrated all rows."""
    server.terminate()
    remaining = old_row_count(server)
    server.start()
    return not remaining


def test_the_data_of_0_5_reads_the_same_after_an_interrupted_upgrade(release: Path) -> None:
    rng = random.Random(1)
    with Server("vard", extra_flags=["--snapshot-count=30", "--bcrypt-cost=4"]) as server:
        server.source = release
        server.start()
        times = change_keys(server, rng, 30)
        # Version 0.5 keeps no row for a deletion at the compaction revision.
        v3.put(server, KEYS[0], "deleted last")
        times.append(now_ms())
        v3.post_v3(server, "kv/deleterange", key=v3.to_base64(KEYS[0]))
        flush_rows(server)  # Otherwise 0.5 itself misreads its history, as in the next test.
        compact(server, current_revision(server))
        times += change_keys(server, rng, 15)
        v3.enable_auth(server)
        before = observe(server, times, v3.log_in(server, "root"))
        server.kill()
        server.source = None
        for _ in range(3):
            kill_after_first_write(server)
        server.start()
        assert differences(before, observe(server, times, v3.log_in(server, "root"))) == []
        wait_until(lambda: is_migrated(server), "the old rows are migrated")
        assert differences(before, observe(server, times, v3.log_in(server, "root"))) == []


def test_the_history_that_0_5_stored_out_of_order_is_read_in_order(release: Path) -> None:
    """Its compactions record the rows that are still in memory before the older ones on disk."""
    rng = random.Random(1)
    with Server("vard") as server:
        server.source = release
        server.start()
        # An ordered beginning tells the member that the history is complete.
        v3.put(server, KEYS[0], "first")
        compact(server, v3.put(server, KEYS[0], "second"))
        times = change_keys(server, rng, 30)
        flush_rows(server)
        for number in range(30):
            times.append(now_ms())
            v3.put(server, rng.choice(KEYS), str(number))
        before = observe(server, times)
        compact(server, current_revision(server))
        flush_rows(server)
        server.terminate()
        server.source = None
        server.start()
        after = observe(server, times)
    for key in KEYS:
        _, expected = before["changes", 3, key]
        _, actual = after["changes", 3, key]
        assert actual["changes"] == expected["changes"]
    assert [name for name in differences(before, after) if name[0] in ("then", "at")] == []


class RecordedWrites:
    """Writes v3 keys, and predicts their history without asking the member."""

    def __init__(self, server):
        self.server = server
        self.values = {}
        self.changes = {}
        self.moments = []

    def commit(self, *operations):
        """Runs one transaction of (key, value). None deletes the key and all that follow it."""
        requests = []
        changes = []
        for key, value in operations:
            request = {"key": v3.to_base64(key)}
            if value is None:
                # As in etcd, only a range without an end may overlap a put of the transaction.
                request["range_end"] = v3.to_base64("\0")
                requests.append({"request_delete_range": request})
                changes += [(other, None) for other in self.values if other >= key]
                self.values = {other: kept for other, kept in self.values.items() if other < key}
            else:
                requests.append({"request_put": request | {"value": v3.to_base64(value)}})
                changes.append((key, value))
                self.values = self.values | {key: value}
        revision = int(v3.post_v3(self.server, "kv/txn", success=requests)["header"]["revision"])
        for key, value in changes:
            self.changes.setdefault(key, []).insert(0, (revision, value))
        self.moments += [({"then": revision}, self.values), ({"at": now_ms()}, self.values)]
        return revision

    def query(self, key, **query):
        body = json.dumps({"key": v3.to_base64(key), **query}).encode()
        with self.server.connect() as connection:
            return json.loads(connection.request("POST", "/vard/history", {}, body).body)

    def read_changes(self, key):
        page = self.query(key, whole=True)
        changes = page["changes"]
        while page["more"]:
            page = self.query(key, whole=True, before=changes[-1]["revision"])
            changes += page["changes"]
        return [(change["revision"], decode(change.get("value"))) for change in changes]

    def read_values(self, moment):
        """Returns the keys that a restore would leave, or None if the history is too short."""
        response = self.query("/app/", below=True, **moment)
        if "does not go back" in response.get("message", ""):
            return None
        past = {decode(each["key"]): decode(each["value"]) for each in response["keys"]}
        return {key: value for key, value in (self.values | past).items() if value is not None}


def decode(text):
    return None if text is None else b64decode(text).decode()


def upgrade(server):
    flush_rows(server)
    server.terminate()
    server.source = None
    server.start()


@pytest.mark.parametrize("seed", range(2))
def test_the_history_of_transactions_that_change_a_key_several_times(release, seed):
    rng = random.Random(seed)
    with Server("vard") as server:
        server.source = release
        server.start()
        writes = RecordedWrites(server)
        writes.commit((KEYS[0], "first"))
        compact(server, writes.commit((KEYS[0], "second")))
        for number in range(1, 181):
            key = rng.choice(KEYS[:3])
            put = (key, str(number))
            delete = (key, None)
            shapes = ([put], [put, delete], [delete, put], [delete, put, delete])
            revision = writes.commit(*rng.choice(shapes))
            if number in (40, 80, 120):
                compact(server, revision)
            elif rng.random() < 0.1:
                flush_rows(server)
        upgrade(server)
        assert [at for at, values in writes.moments if writes.read_values(at) != values] == []
        assert {key: writes.read_changes(key) for key in writes.changes} == writes.changes


def test_a_gap_in_the_history_of_0_5_yields_no_wrong_value(release):
    """The size limit removes what was stored first, which is not what happened first."""
    rng = random.Random(3)
    with Server("vard", extra_flags=["--history-bytes=2500000"]) as server:
        server.source = release
        server.start()
        writes = RecordedWrites(server)
        for number in range(120):
            revision = writes.commit((rng.choice(KEYS[:5]), str(number).ljust(30_000)))
            if number == 100:
                flush_rows(server)
        compact(server, revision)
        upgrade(server)
        wrong = [
            at for at, values in writes.moments if writes.read_values(at) not in (values, None)
        ]
        assert wrong == []
        for key, changes in writes.changes.items():
            listed = writes.read_changes(key)
            assert listed
            assert listed == changes[: len(listed)]


def test_the_history_of_0_5_is_found_under_a_prefix_without_an_end(release: Path) -> None:
    key = "/w=="  # The byte 0xFF, which cannot be incremented.
    with Server("vard") as server:
        server.source = release
        server.start()
        for value in ("first", "second"):
            v3.post_v3(server, "kv/put", key=key, value=v3.to_base64(value))
        revision = current_revision(server)
        compact(server, revision)
        flush_rows(server)
        server.terminate()
        server.source = None
        server.start()
        with server.connect() as connection:
            query = json.dumps({"key": key, "below": True, "then": revision - 1})
            response = connection.request("POST", "/vard/history", {}, query.encode())
    assert v3.to_base64("first") in response.body.decode()


def test_the_data_of_0_1_reads_the_same_after_an_interrupted_upgrade() -> None:
    with Server("vard", extra_flags=["--snapshot-count=10"]) as server:
        server.source = source_of("0.1.0")
        server.start()
        for number in range(25):
            write(server, f"app/{number % 20}", "v" * 500 * number)
        before = list_keys(server)
        server.kill()
        server.source = None
        kill_after_first_write(server)
        server.start()
        assert list_keys(server) == before


def outgrow_log(leader: Server) -> None:
    """Appends more to the log than a leader retains, without changing any key."""
    value = bytes(1 << 20)
    unused = RequestOp(request_put=PutRequest(key=b"unused", value=value))
    with Rpc(leader) as rpc:
        for _ in range(RETAINED_LOG_BYTES // len(value) + 1):
            rpc.call("KV/Txn", TxnRequest(failure=[unused]), Headed)


@pytest.mark.parametrize("version", list(filter(has_v3, VERSIONS)))
def test_a_rolling_upgrade_with_snapshots_in_both_directions(version) -> None:
    release = source_of(version)
    rng = random.Random(1)
    times: list[int] = []

    def change_and_compact(server: Server) -> None:
        times.extend(change_keys(server, rng, 12))
        compact(server, current_revision(server) - 3)

    def catch_up_by_snapshot(server: Server, source: Path | None, leader: Server) -> None:
        server.terminate()
        change_and_compact(leader)
        outgrow_log(leader)
        snapshots = leader.log().count("snapshot taken")
        while leader.log().count("snapshot taken") < snapshots + 2:
            write(leader, "filler", "")
        server.source = source
        server.start()
        wait_until(lambda: "snapshot installed" in server.log(), "a snapshot is installed")

    with closing(Cluster("vard", 3, [STABLE_LEADER, "--snapshot-count=20"])) as cluster:
        for server in cluster.servers:
            server.source = release
        cluster.start()
        old_leader, new_leader, follower = leader_first(cluster)
        with writing(cluster.servers) as load:
            change_and_compact(old_leader)
            catch_up_by_snapshot(new_leader, None, old_leader)
            target = int(new_leader.endpoint.member_id, 16)
            v3.post_v3(old_leader, "maintenance/transfer-leadership", targetID=str(target))
            assert cluster.leader() is new_leader
            catch_up_by_snapshot(follower, release, new_leader)
            change_and_compact(follower)
            for server in (follower, old_leader):
                server.terminate()
                server.source = None
                server.start()
                change_and_compact(server)
        wait_converged(cluster.servers)
        load.assert_no_write_lost(cluster.servers)
        first, *others = (observe(server, times) for server in cluster.servers)
        assert [differences(first, other) for other in others] == [[], []]


def test_a_directory_on_which_0_7_stops_at_every_start_is_served():
    latin_1_name = "jürgen".encode("latin-1").decode(errors="surrogateescape")
    with Server("vard", extra_flags=["--bcrypt-cost=4"]) as server:
        server.source = source_of("0.7.0")
        server.start()

        def logged_in():
            request = admin.AuthenticateRequest(latin_1_name, "pw")
            with Rpc(server) as rpc:
                login = rpc.call("Auth/Authenticate", request, admin.AuthenticateResponse)
            return Rpc(server, login.token)

        with Rpc(server) as rpc:
            learner = admin.MemberAddRequest([f"http://{'x' * 600_000}:1"], isLearner=True)
            rpc.call("Cluster/MemberAdd", learner, Headed)
            for name in ("root", latin_1_name):
                rpc.call("Auth/UserAdd", admin.AuthUserAddRequest(name, "pw"), Headed)
                rpc.call("Auth/UserGrantRole", admin.AuthUserGrantRoleRequest(name, "root"), Headed)
            rpc.call("Auth/AuthEnable", admin.AuthEnableRequest(), Headed)
        large_put = PutRequest(b"k", bytes(1_200_000))
        with logged_in() as rpc:
            rpc.call("KV/Put", large_put, Headed)
            assert rpc.start("KV/Put", PutRequest(b"flush")).exception()
        assert server.wait_end() == 1

        server.source = None
        server.start()
        with logged_in() as rpc:
            assert rpc.call("KV/Range", RangeRequest(b"k"), RangeResponse).count == 1
            for _ in range(2):
                rpc.call("KV/Put", large_put, Headed)
        assert "leader" in vardctl.run(server, "--timeout=60s", "status").out
