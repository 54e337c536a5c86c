import shutil
import time
from unittest import mock

import pytest

from tests.harness.clients.reports import send
from tests.harness.clients.v3 import post_v3, put, to_base64
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.backups import keys, rejection, restored, wait_until_shipped
from tests.harness.servers.processes import etcd_release
from tests.harness.servers.standby import (
    CHECK_ERRORS,
    await_equal,
    await_status,
    client,
    content,
    fails,
    follow_advice,
    succeeds,
    url_of,
    vardctl,
)
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until
from vard_http._backup.continuous import shipper
from vard_http._backup.continuous.backlog import Backlog
from vard_http._backup.locations.times import format_time
from vard_http._replica import StartError
from vard_http._standby import reconciler, seeding, session, source, spool, verification
from vard_http._statemachine.bump import clock_counter
from vard_http.embed import Cluster, Server

pytestmark = pytest.mark.etcd


def compact(server):
    post_v3(server, "kv/compaction", revision=put(server, "last", "x"), physical=True)


def test_an_undo_refuses_a_time_among_the_copied_changes(etcd):
    good = put(etcd, "k", "good")
    before = format_time(time.time_ns())
    put(etcd, "k", "bad")
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        undo = ("undo", "--v3", "-y", "--history-from", url_of(standby))
        assert "without their times" in fails(etcd, *undo, f"k@{before}")
        put(etcd, "k", "repaired")
        assert "without their times" in fails(etcd, *undo, f"k@{before}")
        await_equal(etcd, standby)
        succeeds(standby, "history", "--v3", "k")  # A query has whole milliseconds.
        after = format_time(time.time_ns())

        def dates_new_changes_later():
            key = f"probe-{time.time_ns()}"
            put(etcd, key, "v")
            return vardctl(etcd, *undo, "--dry-run", f"{key}@{after}").status == 0

        wait_until(dates_new_changes_later)
        succeeds(etcd, *undo, f"k@{good}")
        assert succeeds(etcd, "get", "--v3", "k") == "good\n"
        succeeds(etcd, *undo, f"k@{after}")
        assert succeeds(etcd, "get", "--v3", "k") == "repaired\n"


@pytest.mark.ci
def test_clients_see_a_learner_with_a_history(etcd):
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        good = put(etcd, "k", "good")
        put(etcd, "k", "bad")
        await_equal(etcd, standby)
        read = b'{"key": "aw=="}'
        for path in ("kv/range", "kv/put", "kv/deleterange", "lease/grant", "auth/enable"):
            assert b"not supported for learner" in send(standby, "POST", f"/v3/{path}", read)[1]
        assert b"standby" in send(standby, "PUT", "/v2/keys/k?value=v")[1]
        for line in ("user add ann:pw", "role add ops"):
            result = run_with_environment(line.split(), {"ETCDCTL_ENDPOINTS": standby.endpoint})
            assert "a standby accepts no writes" in result.err
        assert send(standby, "GET", "/readyz")[0] == 503
        for path, body in (("/v3", b'{"key": "aw==", "serializable": true}'), ("/ui/v3", read)):
            _, found = send(standby, "POST", f"{path}/kv/range", body, headers={"X-Vard-UI": "1"})
            assert to_base64("bad").encode() in found
        succeeds(standby, "du", "--v3")
        assert "good" in succeeds(standby, "history", "--v3", "k")
        assert "+bad" in succeeds(standby, "diff", "--v3", f"k@{good}")
        compact(etcd)
        succeeds(etcd, "undo", "--v3", "-y", "--history-from", url_of(standby), f"k@{good}")
        assert succeeds(etcd, "get", "--v3", "k") == "good\n"


@pytest.mark.parametrize(
    "change", ["wiped", "passed", "passed a large store", "passed and compacted"]
)
def test_another_history_is_never_followed(etcd, change, monkeypatch):
    if "large" in change:
        monkeypatch.setattr(verification, "MAX_HASHED_BYTES", 0)
    put(etcd, "k", "old")
    with Server(standby_of=url_of(etcd)) as standby:
        await_equal(etcd, standby)
        kept = content(standby)
        standby.stop()
        etcd.kill()
        data = etcd.directory / "data"
        original = data.rename(etcd.directory / "original")
        etcd.start()
        if "passed" in change:
            put(etcd, "k", "new")
            put(etcd, "other", "new")
        if "compacted" in change:
            compact(etcd)
        standby.start()
        await_status(standby, state="stopped", different_keys=["k"] * ("passed" in change))
        assert "restored" in fails(standby, "standby", "takeover", "--dry-run")
        assert content(standby) == kept

        etcd.kill()
        shutil.rmtree(data)
        original.rename(data)
        etcd.start()
        put(etcd, "k", "later")
        follow_advice(standby, await_status(standby, state="stopped")["advice"])
        await_equal(etcd, standby)


def test_a_compaction_does_not_overtake_the_seeding(etcd, monkeypatch):
    seeds = []

    async def seed_under_writes(*arguments):
        seeds.append(await seeding.seed(*arguments))
        for number in range(20):
            put(etcd, f"k{number}", "v" * 100)
            await arguments[1].header()
        compact(etcd)

    monkeypatch.setattr(session, "seed", seed_under_writes)
    monkeypatch.setattr(spool, "_BLOCK_BYTES", 500)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, revision=22)
        await_equal(etcd, standby)
    assert len(seeds) == 1


def test_a_revision_that_is_too_large_for_a_message_comes_from_a_snapshot(etcd, monkeypatch):
    monkeypatch.setattr(source, "MAX_MESSAGE_BYTES", 100_000)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        put(etcd, "k", "v" * 200_000)
        await_equal(etcd, standby)


def test_a_backup_knows_when_the_standby_was_behind(etcd, tmp_path, monkeypatch):
    monkeypatch.setattr(shipper, "SHIP_INTERVAL_SECONDS", 0.1)
    place = tmp_path / "backups"
    put(etcd, "a", "v")
    witnessed = mock.patch.object(
        Backlog, "mark_complete", autospec=True, side_effect=Backlog.mark_complete
    )
    with (
        witnessed as mark,
        Server(standby_of=url_of(etcd), backup_dir=place, backup_continuous=True) as standby,
    ):
        wait_until_shipped(standby.endpoint)
        while_current = time.time_ns()
        wait_until(lambda: mark.call_args.args[-1] > while_current)
        standby.stop()
        put(etcd, "b", "v")
        while_behind = time.time_ns()
        standby.start()
        await_equal(etcd, standby)
    assert keys(place, "--to-time", format_time(while_current)) == "a"
    assert "may be missing" in rejection(place, "--to-time", format_time(while_behind), status=4)
    assert keys(place) == "ab"


def test_backups_and_rejoining_work_across_a_reseed(etcd, tmp_path, monkeypatch):
    monkeypatch.setattr(shipper, "SHIP_INTERVAL_SECONDS", 0.1)
    place = tmp_path / "backups"
    settings = {"backup_dir": place, "backup_continuous": True, "auto_rejoin": True}
    before = put(etcd, "deleted", "v")
    with Cluster(standby_of=url_of(etcd), **settings) as standby:
        await_equal(etcd, *standby)
        wait_until_shipped(standby.leader.endpoint)
        for member in standby:
            member.kill()
        post_v3(etcd, "kv/deleterange", key=to_base64("deleted"))
        compact(etcd)
        shutil.rmtree(standby[2].data_dir)
        for member in standby:
            member.start()
        put(etcd, "after", "v")
        await_status(standby[2], healthy=True)
        await_equal(etcd, *standby)
        wait_until_shipped(standby.leader.endpoint)
    assert restored(place, "--to-revision", before)["keys"].keys() == {"deleted"}
    run("restore", place, "--data-dir", tmp_path / "restored", "--bump-revision=0")
    with Server(data_dir=tmp_path / "restored") as ordinary, client(ordinary) as writer:
        assert content(ordinary) == content(etcd)
        writer.put("k", "v")


def test_a_cluster_with_data_does_not_become_a_standby(etcd, tmp_path):
    with Server(data_dir=tmp_path) as server, client(server) as writer:
        writer.put("k", "v")
    with pytest.raises(StartError, match="data of its own"):
        Server(data_dir=tmp_path, standby_of=url_of(etcd)).start()
    with Server(data_dir=tmp_path) as server:
        assert succeeds(server, "get", "--v3", "k") == "v\n"
        assert "not a standby" in fails(server, "standby", "status")


def test_leases_expire_only_after_a_forced_promotion(etcd):
    with Server(standby_of=url_of(etcd)) as standby, client(standby) as reader:
        await_status(standby, healthy=True)
        assert "still serves" in fails(standby, "standby", "promote", "--force", "--yes")
        lease = post_v3(etcd, "lease/grant", TTL=3)["ID"]
        revision = put(etcd, "k", "v", lease=lease)
        await_status(standby, revision=revision)
        etcd.kill()

        def has_outlived_the_lease():
            assert await_status(standby, healthy=False, revision=revision)["lag_seconds"] > 5

        wait_until(has_outlived_the_lease, stops_raising=CHECK_ERRORS)
        assert "--force" in fails(standby, "standby", "promote", "--yes")
        before = clock_counter(time.time_ns())
        assert "are lost" in succeeds(standby, "standby", "promote", "--force", "--yes")
        bumped = content(standby)["hash"][1]
        assert before < bumped < clock_counter(time.time_ns())  # A later restore is above it.
        with reader.watch("k", revision=bumped + 1) as events:
            assert next(events).deleted


def test_writes_of_keys_neither_cause_nor_hide_a_poll_of_accounts(etcd, bystanders, monkeypatch):
    """Each such poll downloads all metrics of etcd 3.4."""

    def spy(name):
        original = getattr(reconciler.Reconciler, name)
        return mock.patch.object(reconciler.Reconciler, name, autospec=True, side_effect=original)

    bystanders[etcd].close()  # Its requests enter the log without writing a key.
    monkeypatch.setattr(reconciler, "_IDLE_ACCOUNTS_SECONDS", 3600)
    with (
        spy("_poll_accounts") as polls,
        spy("has_same_accounts") as comparisons,
        Server(standby_of=url_of(etcd)) as standby,
    ):
        await_status(standby, healthy=True)
        polls.reset_mock()
        comparisons.reset_mock()
        wait_until(lambda: put(etcd, "k", "v") and polls.call_count >= 20)
        # A write that is committed but not yet applied can cause one.
        assert comparisons.call_count < polls.call_count - 2 or etcd_release() > (3, 4)
        post_v3(etcd, "auth/role/add", name="added")
        put(etcd, "k", "v")
        await_equal(etcd, standby)
