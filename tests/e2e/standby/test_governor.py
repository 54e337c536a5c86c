"""What following costs the source. conftest.py watches the source's clients meanwhile."""

import itertools
import re
from contextlib import ExitStack, closing, contextmanager

import pytest

from loadtest.background import repeating
from loadtest.client import request
from loadtest.link import Link
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v3 import post_v3, put, to_base64
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import Server as Process
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import (
    CHECK_ERRORS,
    ETCD_FLAGS,
    await_equal,
    await_problem,
    await_status,
    client,
    fails,
    follow_advice,
    hidden_address,
    kill_command,
    succeeds,
    url_of,
)
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages as pb
from vard_http._standby import backlog, governor, headroom, local, source, verification
from vard_http._standby.errors import Refused
from vard_http.embed import Server

pytestmark = pytest.mark.etcd

VALUE = bytes(100_000)
KEYS = 80
"""A snapshot of these exceeds what a connection buffers."""


@pytest.fixture(autouse=True)
def full_entries(small_and_quick, monkeypatch):
    monkeypatch.setattr(local, "ENTRY_BYTES", 1 << 20)


@pytest.fixture
def remote():
    """Yields an etcd with 8 MB of data and a quota of 16 MB, and the only link to it."""
    with (
        hidden_address() as flag,
        start_server("etcd", [*ETCD_FLAGS, flag, "--quota-backend-bytes=16000000"]) as etcd,
        Link(etcd.port) as link,
    ):
        fill(etcd, KEYS)
        yield etcd, link


def fill(etcd, count, value=VALUE):
    with Rpc(etcd) as rpc:
        for number in range(count):
            rpc.call("KV/Put", pb.PutRequest(b"k%d" % number, value), pb.PutResponse)
        rpc.start("Maintenance/Hash", pb.StatusRequest()).result()  # This commits to bbolt.


def calls_of(etcd, method):
    pattern = rf'grpc_server_started_total{{grpc_method="{method}".* (\d+)'
    return int(re.search(pattern, request(etcd.port, "GET", "/metrics").body.decode())[1])


@contextmanager
def overwrites(etcd):
    """Writes 1 MB a second and compacts it away, so that etcd's size is steady."""
    numbers = itertools.cycle(range(KEYS))

    def write():
        done = rpc.call("KV/Put", pb.PutRequest(b"k%d" % next(numbers), VALUE), pb.PutResponse)
        rpc.start("KV/Compact", pb.CompactionRequest(done.header.revision)).result()

    with Rpc(etcd) as rpc, repeating(write, 0.1):
        yield


@pytest.mark.ci
def test_a_snapshot_ends_before_it_fills_the_quota(remote, monkeypatch):
    etcd, link = remote
    monkeypatch.setattr(governor, "MIN_BACKOFF_SECONDS", 600)
    link.bytes_per_second = 100_000
    with ExitStack() as stack:
        with overwrites(etcd):
            standby = stack.enter_context(Server(standby_of=link.url))
            status = await_problem(standby, "too close to its quota")
        assert "--quota-backend-bytes" in status["advice"]
        assert status["retry_seconds"] > 0
        assert "quota" in fails(standby, "standby", "takeover", "--dry-run")
        assert calls_of(etcd, "Snapshot") == 1
        link.bytes_per_second = None
        post_v3(etcd, "maintenance/defragment")
        follow_advice(standby, status["advice"])
        await_equal(etcd, standby)


def test_old_revisions_of_a_store_that_recovers_stop_no_snapshot_and_no_takeover():
    flags = ["--quota-mode=recover", "--quota-backend-bytes=1000000"]
    with start_server("vard", flags) as full:
        put(full, "live", "v" * 800_000)
        for _ in range(16):
            put(full, "rewritten", "v" * 10_000)
        settings = {"quota_mode": "recover", "quota_backend_bytes": 1_000_000}
        with Server(standby_of=url_of(full), **settings) as standby:
            await_equal(full, standby)
            assert int(post_v3(full, "maintenance/status")["dbSize"]) > 950_000
            succeeds(standby, "standby", "takeover", "--yes", "--stop-source", kill_command(full))
            with client(standby) as writer:
                assert writer.put("rewritten", "v" * 10_000)


def test_an_unknown_quota_is_taken_to_be_close(remote, monkeypatch):
    async def no_metric(*_):
        return None

    etcd, link = remote
    monkeypatch.setattr(source.SourceConnection, "metric", no_metric)
    monkeypatch.setattr(headroom, "_MIN_ASSUMED_QUOTA_BYTES", 0)
    link.bytes_per_second = 100_000
    with overwrites(etcd):
        with Server(standby_of=link.url) as standby:
            assert "--standby-source-quota-bytes" in await_problem(standby, "unknown")["advice"]
        link.bytes_per_second = None
        with Server(standby_of=link.url, standby_source_quota_bytes=16_000_000) as standby:
            await_status(standby, state="following")


def test_the_operator_can_override_the_governor(etcd, monkeypatch):
    monkeypatch.setattr(headroom.Headroom, "allows", lambda *_: False)
    with Server(standby_of=url_of(etcd), standby_throttle=False) as standby:
        await_equal(etcd, standby)


def test_a_defragmentation_does_not_wait_for_a_snapshot(remote, monkeypatch):
    etcd, link = remote
    monkeypatch.setattr(governor, "STALL_SECONDS", 1.0)
    link.bytes_per_second = 50_000
    with Server(standby_of=link.url) as standby:

        def has_begun():
            assert calls_of(etcd, "Snapshot")

        wait_until(has_begun, stops_raising=CHECK_ERRORS)
        assert "error" not in post_v3(etcd, "maintenance/defragment")
        await_problem(standby, "stalled")


@pytest.mark.parametrize(("value_bytes", "snapshots"), [(10, 0), (100_000, 1)])
def test_a_backlog_is_measured_in_bytes(etcd, value_bytes, snapshots, monkeypatch):
    monkeypatch.setattr(backlog, "MAX_BYTES", 1 << 20)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        succeeds(standby, "standby", "pause")
        standby.restart()
        before = calls_of(etcd, "Snapshot"), calls_of(etcd, "Range")
        fill(etcd, 40, bytes(value_bytes))
        status = await_status(standby, state="paused", healthy=False, revision=1)
        assert "paused" in fails(standby, "standby", "takeover", "--dry-run")
        assert calls_of(etcd, "Range") == before[1]
        follow_advice(standby, status["advice"])
        await_status(standby, revision=41)
        assert calls_of(etcd, "Snapshot") == before[0] + snapshots
        await_equal(etcd, standby)


def test_a_watch_that_the_link_cannot_carry_is_given_up(remote, monkeypatch):
    etcd, link = remote
    with Server(standby_of=link.url) as standby:
        await_status(standby, healthy=True)
        monkeypatch.setattr(backlog, "MAX_BYTES", 200_000)
        link.bytes_per_second = 20_000
        fill(etcd, 300, bytes(10_000))
        await_status(standby, state="seeding")
        link.bytes_per_second = None
        await_equal(etcd, standby)


def test_a_large_store_is_hashed_only_on_request(remote, monkeypatch):
    etcd, link = remote
    monkeypatch.setattr(verification, "MAX_HASHED_BYTES", 1 << 20)
    monkeypatch.setattr(verification, "MIN_INTERVAL_SECONDS", 600)
    monkeypatch.delattr(source.SourceConnection, "count_keys")  # That would block writes too.
    with Server(standby_of=link.url) as standby:
        assert "not old values" in await_status(standby, healthy=True)["verified_covers"]
        with overwrites(etcd):
            assert "each current key" in succeeds(standby, "standby", "verify")
        succeeds(standby, "standby", "takeover", "--dry-run", "--source-direct")
        assert calls_of(etcd, "HashKV") == 0
        assert "the hash" in succeeds(standby, "standby", "verify", "--hash")
        assert calls_of(etcd, "HashKV") == 1


def test_the_pages_of_a_large_store_show_a_damaged_value(remote, monkeypatch):
    def damage(kv, position):
        change = local.change_of(kv, position)
        change.value += b"!" * (change.key == b"k7")
        return change

    monkeypatch.setattr(verification, "MAX_HASHED_BYTES", 0)
    monkeypatch.setattr("vard_http._standby.snapshot.change_of", damage)
    with Server(standby_of=remote[1].url) as standby:
        await_status(standby, state="stopped", different_keys=["k7"])


def test_an_interrupted_comparison_is_finished_before_its_pages_are_outdated(etcd, monkeypatch):
    verify_page = verification._verify_page

    async def fail_at_second_page(copy, connection, first):
        if first != source.ALL_KEYS:
            monkeypatch.setattr(verification, "_verify_page", verify_page)
            raise Refused("interrupted")
        return await verify_page(copy, connection, first)

    monkeypatch.setattr(verification, "MAX_HASHED_BYTES", 0)
    monkeypatch.setattr(verification, "COMPARISON_INTERVAL_SECONDS", 3600)
    monkeypatch.setattr(verification, "_PAGE_KEYS", 1)
    put(etcd, "a", "v")
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        revision = int(post_v3(etcd, "kv/put", key=to_base64("b"))["header"]["revision"])
        await_status(standby, revision=revision)
        monkeypatch.setattr(verification, "_verify_page", fail_at_second_page)
        assert "interrupted" in fails(standby, "standby", "verify")
        await_status(standby, verified_revision=revision)


def test_only_passwords_cost_a_snapshot(etcd):
    post_v3(etcd, "auth/user/add", name="ann", password="")
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        post_v3(etcd, "auth/role/add", name="ops")
        post_v3(etcd, "auth/role/grant", name="ops", perm={"key": to_base64("k")})
        post_v3(etcd, "auth/user/grant", user="ann", role="ops")
        succeeds(standby, "standby", "takeover", "--dry-run")
        assert calls_of(etcd, "Snapshot") == 1
        await_equal(etcd, standby)
        post_v3(etcd, "auth/role/delete", role="ops")
        post_v3(etcd, "auth/user/changepw", name="ann", password="secret")
        await_equal(etcd, standby)


def test_learned_members_replace_the_only_configured_one_when_it_is_reinstalled():
    with running_cluster("etcd", 3, ETCD_FLAGS) as cluster:
        first, other = cluster.followers()
        with Server(standby_of=url_of(first)) as standby:
            await_status(standby, healthy=True)
            first.kill()
            with closing(Process("etcd", first.endpoint)) as reinstalled:
                reinstalled.start()
                standby.restart()
                await_status(standby, healthy=True, revision=put(other, "k", "v"))

                def spares_the_leader():
                    followed = await_status(standby, healthy=True)["source"]
                    assert [followed] == list(map(url_of, cluster.followers()))

                wait_until(spares_the_leader, stops_raising=CHECK_ERRORS)
                assert "another cluster" in fails(standby, "standby", "takeover", "--dry-run")
