"""A mistake neither destroys a backup, nor passes for a good one or the wanted state."""

import re
import shutil
import threading
import time
from contextlib import closing
from types import SimpleNamespace
from unittest import mock

import pytest

from tests.harness.in_process.leaps import count_as_elapsed
from tests.harness.servers.backups import inspect, keys, metric, new_key, put, rejection, ship
from tests.harness.servers.transfers import EXACT, run
from tests.harness.waiting import wait_until
from vard_http._backup.continuous.backlog import Backlog
from vard_http._backup.continuous.shipper import Shipper
from vard_http._backup.locations.local import LocalDirectory
from vard_http._backup.locations.times import format_time
from vard_http._backup.recovery import write_times
from vard_http._server import backups
from vard_http._util import clocks
from vard_http.embed import Cluster

MINUTE_NS = 60 * 10**9


@pytest.mark.ci
@pytest.mark.parametrize("is_continuous", [True, False])
@pytest.mark.parametrize("way", ["forced", "wiped"])
def test_another_history_leaves_the_backups_alone(way, is_continuous, member, location, tmp_path):
    settings = {"backup_continuous": is_continuous, "backup_interval": "50ms", "backup_keep": 1}

    def back_up(server, key):
        put(server, key)
        if is_continuous:
            ship(server, "")
        else:
            now = time.time()
            wait_until(lambda: metric(server.endpoint, "last_success_timestamp_seconds") > now)

    with member(**settings) as server:
        back_up(server, "a")
        server.stop()
        files = set(location.iterdir())
        (report,) = inspect(location)["backups"]
        if way == "wiped":  # With the same ports, it gets the same IDs.
            shutil.rmtree(tmp_path / "data")
            location.rename(tmp_path / "unmounted")  # It would not start empty beside its backups.
            server.start()
            server.stop()
            shutil.rmtree(location, ignore_errors=True)
            (tmp_path / "unmounted").rename(location)
        other = server if way == "wiped" else member(**settings, force_new_cluster=True)
        other.start()
        with closing(other):
            for key in "xyz":
                back_up(other, key)
    assert files < set(location.iterdir())
    assert "several clusters" in rejection(location)
    assert keys(location, "--cluster", report["history"]) == "a"


def test_a_restored_drill_is_not_the_default_of_a_stopped_cluster(member, location, tmp_path):
    with member() as original:
        ship(original, "ab")
    run("restore", location, EXACT, "--to-revision=2", "--data-dir", tmp_path / "drill")
    with member("drill") as drill:
        ship(drill, "x")
    for target in ([], ["--to-revision=3"]):
        labels = re.findall(r"--cluster ([\w-]+)", rejection(location, *target))
        assert [keys(location, *target, "--cluster", label) for label in labels] == ["ab", "ax"]


def test_an_idle_cluster_shows_that_a_restored_drill_is_not_its_successor(
    member, location, tmp_path
):
    with member() as original:
        ship(original, "a")
        own = f"{min(location.iterdir()).name.partition('-full')[0]}*"
        files = set(location.glob(own))
        run("restore", location, "--data-dir", tmp_path / "drill")
        with member("drill") as drill:
            ship(drill, "x")
        wait_until(lambda: set(location.glob(own)) > files)
        assert "several clusters" in rejection(location)


@pytest.mark.ci
def test_a_burst_of_full_backups_rotates_none_out(member, location):
    with member(backup_keep=1) as server:
        for revision, key in enumerate("abc", 2):
            ship(server, key)
            for file in location.glob(f"*-log-*-r{revision}-*"):
                file.unlink()
            wait_until(lambda r=revision: any(location.glob(f"*-full-*-r{r}-*")))
    assert keys(location, "--to-revision=1") == ""


def test_members_that_do_not_share_the_directory_say_so(tmp_path, monkeypatch):
    paths = (tmp_path / name for name in "abc")
    monkeypatch.setattr(
        backups, "open_location", lambda _, check=None: check and LocalDirectory(next(paths))
    )
    with Cluster(backup_dir="local", backup_continuous=True, election_timeout=5000) as cluster:
        ship(cluster.leader, "a")
        for follower in (each for each in cluster if each is not cluster.leader):
            wait_until(lambda f=follower: metric(f.endpoint, "failing"))
            assert metric(follower.endpoint, "age_seconds") == float("inf")


@pytest.mark.ci
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_damaged_scheduled_backup_is_replaced(
    is_encrypted, member, location, tmp_path, monkeypatch
):
    monkeypatch.setattr(backups, "CHECK_INTERVAL_SECONDS", 0.05)
    recipients = [new_key(tmp_path / "key")] * is_encrypted
    with member(backup_continuous=False, backup_recipient=recipients) as server:
        wait_until(lambda: metric(server.endpoint, "size_bytes"))
        put(server, "a")
        (file,) = location.iterdir()
        file.write_bytes(file.read_bytes()[:-1])
        wait_until(lambda: set(location.glob("[!.]*")) - {file})
    assert keys(location, "--identity", tmp_path / "key") == "a"


@pytest.mark.ci
def test_stopping_all_members_ships_every_acknowledged_write(location):
    with Cluster(backup_dir=location, backup_continuous=True, election_timeout=5000) as cluster:
        for each in cluster:
            ship(each, "")
        with mock.patch.object(Shipper, "_ship"):
            put(cluster.leader, "a")
            first = cluster.leader
            first.stop()
            second = cluster.leader
            (follower,) = (each for each in cluster if each not in (first, second))
            put(follower, "b")
            second.kill()
            follower.stop()
    assert keys(location) == "ab"
    inspect(location)


@pytest.mark.parametrize("minutes", [20, -20])
def test_one_write_with_a_wrong_clock_hides_no_other(minutes, member, location, clock):
    with member() as server:
        ship(server, "a")
        before = format_time(clock.now())
        clock.offset_ns = minutes * MINUTE_NS
        ship(server, "b")
        clock.offset_ns = 0
        ship(server, "c")
        after = format_time(clock.now())
        ship(server, "d")
    (span,) = inspect(location)["backups"][0]["restorable"]
    assert keys(location, "--to-time", span["to_time"]) == "abcd"
    assert keys(location, "--to-time", after) == "abc"
    message = rejection(location, "--to-time", before, status=4)
    assert "clock has jumped" in message
    assert "revision 2 at" in message


def test_a_leaders_clock_that_was_wrong_without_disorder_selects_no_state(location, monkeypatch):
    """The cluster is quiet for longer than the error, and the clock is right again afterwards."""

    def time_ns():
        return time.time_ns() + offset_ns + errors_ns.get(threading.current_thread().name, 0)

    offset_ns = -600 * MINUTE_NS
    errors_ns = {}
    monkeypatch.setattr(clocks, "time_ns", time_ns)
    monkeypatch.setattr(clocks, "time", lambda: time_ns() / 10**9)
    count_as_elapsed(monkeypatch, lambda: offset_ns)
    with Cluster(3, backup_dir=str(location), backup_continuous=True) as cluster:
        leader = cluster.leader
        ship(leader, "a")
        offset_ns += 60 * MINUTE_NS
        errors_ns[f"vard-http {leader.name}"] = -10 * MINUTE_NS
        put(leader, "b")
        moment = format_time(time_ns())
        put(leader, "c")
        ship(leader, "")
        errors_ns.clear()
        offset_ns += 60 * MINUTE_NS
        ship(leader, "d")
    assert "was wrong" in rejection(location, "--to-time", moment, status=4)


def test_a_proposer_whose_clock_is_behind_does_not_backdate_its_write(
    member, location, monkeypatch
):
    marking = mock.patch.object(
        Backlog, "mark_complete", autospec=True, side_effect=Backlog.mark_complete
    )
    with marking as mark, member() as server:
        ship(server, "a")
        moment = time.time_ns()
        wait_until(lambda: mark.call_args.args[-1] > moment)
        ship(server, "b")
    monkeypatch.setattr(
        write_times, "decode_batch", lambda _: SimpleNamespace(at=moment - 20 * MINUTE_NS)
    )
    assert keys(location, "--to-time", format_time(moment)) == "a"


def test_a_cluster_leaves_a_timeline_into_which_its_clone_has_written(member, location, tmp_path):
    with member() as original:
        ship(original, "a")
        (before,) = inspect(location)["backups"]
        original.stop()
        shutil.copytree(tmp_path / "data", tmp_path / "clone")
        shutil.copytree(location, tmp_path / "clones")
        with member("clone", backup_dir=tmp_path / "clones") as clone:
            ship(clone, "xyz")
        original.start()
        ship(original, "b")
        shutil.copytree(tmp_path / "clones", location, dirs_exist_ok=True)
        successors = f"*-full-*-p{before['timeline'].partition('-')[2]}-*"
        wait_until(lambda: any(location.glob(successors)))
    assert keys(location) == "ab"


def test_a_time_outside_the_continuous_backup_is_rejected(member, location, clock):
    with member(backup_dir="", backup_continuous=False) as server:
        run("backup", "--endpoint", server.endpoint, f"{location}/", status=1)
        location.mkdir()
        run("backup", "--endpoint", server.endpoint, location)
        put(server, "a")
        before = format_time(clock.now())
    assert "changes may be missing" in rejection(location, "--to-time", before)
    with member() as server:
        ship(server, "b")
    assert "the oldest state is revision 2" in rejection(location, "--to-time", before)
    error = rejection(location, "--to-time=0s")
    assert "the backup ends before it" in error
    assert keys(location, *error.rpartition("give")[2].split()) == "ab"


def test_both_moments_are_printed(member, location, clock, tmp_path):
    with member() as server:
        ship(server, "a")
        moment = format_time(clock.now())
    output = run("restore", location, "--to-time", moment, "--data-dir", tmp_path / "new")
    assert f"looking for the state at {moment}" in output
    assert "restoring revision 2 at 20" in output
