"""What a continuous backup does when idle, after outages, and beside other histories."""

import errno
import itertools
import json
import re
import shutil
import threading
import time
from unittest import mock

import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.backups import (
    fetch,
    inspect,
    keys,
    metric,
    put,
    rejection,
    restored,
    ship,
)
from tests.harness.servers.transfers import EXACT, run
from tests.harness.waiting import wait_until
from vard_http._backup.continuous import backlog, service, shipper
from vard_http._backup.continuous.segment import read_segment
from vard_http._backup.locations.local import Draft, LocalDirectory
from vard_http._backup.locations.times import format_time
from vard_http._backup.locations.transfer import Destination
from vard_http.client import Client, v3
from vard_http.embed import Server


def raft_index(server):
    return int(json.loads(fetch(f"{server.endpoint}/v3/maintenance/status", b"{}"))["raftIndex"])


def last_index(location, kind):
    return int(max(location.glob(f"*-{kind}-*")).name.split("-")[3])


def test_an_idle_cluster_uploads_nothing_although_its_log_grows(member, location):
    with member(backup_interval="100ms") as server, Client([server.endpoint]) as client:
        ship(server, "")
        client.set("mortal", "x", ttl=3600)
        ship(server, "a")
        wait_until(lambda: any(location.glob("*-full-*-r2-*")))
        wait_until(lambda: last_index(location, "log") >= last_index(location, "full"))
        files = set(location.iterdir())
        index = raft_index(server)
        wait_until(lambda: raft_index(server) > index + 4)
        assert set(location.iterdir()) == files
        assert metric(server.endpoint, "age_seconds") == 0


def test_a_long_outage_ends_with_a_full_backup(member, location, tmp_path, monkeypatch):
    monkeypatch.setattr(backlog, "MAX_BACKLOG_BYTES", 50_000)
    with member() as server:
        ship(server, "a")
        with mock.patch.object(LocalDirectory, "create", side_effect=OSError(errno.EIO, "down")):
            for key in "bcd":
                put(server, key, "x" * 40_000)
            wait_until(lambda: metric(server.endpoint, "failing"))
            assert metric(server.endpoint, "age_seconds") > 0
        ship(server, "e")
        wait_until(lambda: not metric(server.endpoint, "failing"))
    (report,) = inspect(location)["backups"]
    assert [span["to_revision"] for span in report["restorable"]] == [2, 6]
    assert keys(location) == "abcde"
    error = run("restore", location, "--to-revision=3", "--data-dir", tmp_path / "new", status=1)
    assert "was interrupted" in error
    assert "give --to-revision 2" in error


@pytest.mark.ci
def test_a_store_that_hangs_delays_neither_writes_nor_the_stop(member, monkeypatch):
    monkeypatch.setattr(service, "STOP_TIMEOUT_SECONDS", 0.1)
    entered = threading.Event()
    released = threading.Event()
    with member() as server:
        ship(server, "a")
        monkeypatch.setattr(Draft, "publish", lambda _: entered.set() or released.wait())
        put(server, "b")
        wait_until(entered.is_set)
        put(server, "c")
        assert metric(server.endpoint, "age_seconds") > 0
    released.set()


@pytest.mark.parametrize("pattern", ["*", "*-log-*-r2-*", "*-full-*"])
def test_deleted_files_are_replaced_by_a_full_backup(pattern, member, location, monkeypatch):
    monkeypatch.setattr(shipper, "AUDIT_INTERVAL_SECONDS", 0)
    with member() as server:
        ship(server, "ab")
        for file in list(location.glob(pattern)):
            file.unlink()
        wait_until(lambda: any(location.glob("*-full-*-r3-*")))
    assert keys(location) == "ab"


def start_empty(server):
    """Does not wait beside its backups, like a member of 0.9."""
    shutil.rmtree(server.data_dir)
    with mock.patch("vard_http._server.member.backup_search", return_value=None):
        server.start()


def test_a_cluster_that_starts_empty_leaves_the_old_backups_alone(member, location, tmp_path):
    with member(backup_interval="100ms", backup_keep=2) as server:
        ship(server, "ab")
        server.stop()
        old_files = set(location.iterdir())
        start_empty(server)
        for revision, key in enumerate("wxyz", 2):
            ship(server, key)
            wait_until(lambda r=revision: set(location.glob(f"*-full-*-r{r}-*")) - old_files)
        wait_until(lambda: set(location.glob("*-r[123]-*")) <= old_files)
    assert old_files < set(location.iterdir())
    old, new = inspect(location)["backups"]
    assert old["cluster"] == new["cluster"]
    assert "--cluster" in run("restore", location, "--data-dir", tmp_path / "new", status=1)
    assert keys(location, "--cluster", old["timeline"]) == "ab"
    assert keys(location, "--cluster", new["timeline"], "--to-revision=4") == "wxy"


@pytest.mark.parametrize("way", ["restore", "image"])
def test_going_back_starts_a_new_timeline(way, member, location, tmp_path):
    with member() as server:
        ship(server, "ab")
        server.stop()
        shutil.copytree(tmp_path / "data", tmp_path / "image")
        server.start()
        ship(server, "cde")
    run("restore", location, "--to-revision=3", "--data-dir", tmp_path / "restore")
    with member(way) as server:
        wait_until(lambda: len(list(location.glob("*-full-*"))) == 2)
        ship(server, "x")
    old, new = inspect(location)["backups"]
    assert keys(location, "--cluster", new["history"]) == "abx"
    assert keys(location, "--to-revision=2") == "a"
    assert keys(location, "--cluster", old["timeline"]) == "abcde"


def test_a_copy_that_ran_beside_its_original_is_not_the_default(member, location, tmp_path):
    with member() as original:
        ship(original, "a")
        run("restore", location, "--data-dir", tmp_path / "copy")
        with member("copy") as copy:
            ship(copy, "x")
        ship(original, "b")
    assert "--cluster" in run("restore", location, "--data-dir", tmp_path / "new", status=1)
    labels = [report["timeline"] for report in inspect(location)["backups"]]
    assert [keys(location, "--cluster", label) for label in labels] == ["ax", "ab"]


def test_the_predecessor_does_not_serve_moments_after_a_restore(member, location, tmp_path):
    with member() as server:
        ship(server, "abcd")
        before = format_time(time.time_ns())
    run("restore", location, EXACT, "--to-revision=2", "--data-dir", tmp_path / "restore")
    outage = mock.patch.object(LocalDirectory, "files", side_effect=OSError(errno.EIO, "down"))
    with outage, member("restore") as server:
        put(server, "x")
        after = format_time(time.time_ns())
        put(server, "y")
        wait_until(lambda: metric(server.endpoint, "failing"))
    with member("restore") as server:
        ship(server, "")
    for target in ("--to-revision=3", f"--to-time={after}"):
        *_, successor = rejection(location, target).split()
        assert "the oldest state is revision 4" in rejection(
            location, target, "--cluster", successor
        )
    assert keys(location, "--to-revision=2") == "a"
    assert keys(location, "--to-time", before) == "abcd"


def test_a_single_backup_of_a_wiped_cluster_is_not_the_newest_state(member, location, tmp_path):
    with member() as server:
        ship(server, "ab")
        server.stop()
        with mock.patch.object(shipper.Shipper, "run"):
            start_empty(server)
            run("backup", "--endpoint", server.endpoint, location)
            server.stop()
    error = run("restore", location, "--data-dir", tmp_path / "new", status=1)
    assert "several clusters" in error
    assert keys(location, "--cluster", inspect(location)["backups"][0]["timeline"]) == "ab"


def test_the_advice_at_a_gap_leads_to_the_state_before_it(member, location, tmp_path):
    """Writes of v2 leave the revision unchanged, so it does not identify that state."""
    with member() as server, Client([server.endpoint]) as client:
        ship(server, "")
        for value in ("good", "lost", "bad"):
            files = set(location.iterdir())
            client.set("x", value)
            ship(server, "")
            if value == "lost":
                moment = format_time(time.time_ns())
                lost = set(location.iterdir()) - files
    for file in lost:
        file.unlink()
    notes = run("restore", location, "--to-revision=1", "--data-dir", tmp_path / "early")
    with member():
        wait_until(lambda: len(list(location.glob("*-full-*"))) == 2)
    error = run("restore", location, "--to-time", moment, "--data-dir", tmp_path / "new", status=1)
    assert restored(location, *error.rpartition("give")[2].split())["v2"] == {"x": "good"}
    assert "is missing" in notes


def test_excluded_and_purged_values_stay_in_the_changes_only(member, location, tmp_path):
    with member(history_exclude="/excluded") as server, v3.Client([server.endpoint]) as client:
        ship(server, "")
        for key in ("/excluded", "/purged", "/kept"):
            client.put(key, f"old value of {key}")
            client.put(key, "new")
        for command in (["compact"], ["history", "purge", "/purged"]):
            result = run_with_environment(["--endpoints", server.endpoint, *command, "--yes"], {})
            assert result.status == 0, result.err
        ship(server, "")
    for name, target in (("newest", []), ("revision", ["--to-revision=7"])):
        run("restore", location, *target, "--data-dir", tmp_path / name)
        data = (tmp_path / name / "vard.db").read_bytes()
        assert re.findall(rb"old value of /(excluded|purged|kept)", data) == [b"kept"]
    assert restored(location, "--to-revision=2")["keys"]["/excluded"][0] == "old value of /excluded"
    assert restored(location, "--to-revision=4")["keys"]["/purged"][0] == "old value of /purged"


@pytest.mark.ci
def test_an_older_full_backup_stands_in_for_a_damaged_one(member, location):
    with member(backup_interval="100ms") as server:
        ship(server, "ab")
        wait_until(lambda: any(location.glob("*-full-*-r3-*")))
        ship(server, "c")

    def index_of(file):
        return int(file.name.split("-")[3])

    shipped = max(map(index_of, location.glob("*.changes")))
    for file in sorted(location.glob("*-full-*"))[1:]:
        if index_of(file) > shipped:
            file.unlink()  # Nothing can stand in for a backup that is ahead of all changes.
        else:
            file.write_bytes(file.read_bytes()[:-1])
    assert keys(location) == "abc"
    assert inspect(location, status=1)["backups"][0]["revision"] == 4


def test_a_location_of_single_backups_restores_only_their_states(location, tmp_path):
    location.mkdir()
    with Server() as server:
        for pair in ("ab", "cd"):
            for key in pair:
                put(server, key)
            run("backup", "--endpoint", server.endpoint, location)
    first, _ = inspect(location)["backups"][0]["restorable"]
    assert keys(location) == "abcd"
    assert (
        keys(location, "--to-revision=3") == keys(location, "--to-time", first["to_time"]) == "ab"
    )
    restore = ("restore", location, "--data-dir", tmp_path / "new")
    assert "before it is revision 3" in run(*restore, "--to-revision=4", status=1)
    newest = max(location.iterdir())
    for length in (-1, 5):
        newest.write_bytes(newest.read_bytes()[:length])
        error = run(*restore, status=1)
        assert newest.name in error
        assert "can be reached is revision 3" in error


@pytest.mark.ci
@pytest.mark.parametrize("parts_read", range(3))
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_an_upload_that_outlives_its_member_is_complete(
    end, parts_read, member, location, monkeypatch
):
    monkeypatch.setattr(service, "STOP_TIMEOUT_SECONDS", 0.5)
    store = Destination.store
    uploads = []
    released = threading.Event()

    def with_pause(parts):
        yield from itertools.islice(parts, parts_read)
        uploads.append(threading.current_thread())
        released.wait()
        yield from parts

    with member() as server:
        ship(server, "a")
        monkeypatch.setattr(
            Destination, "store", lambda self, name, parts: store(self, name, with_pause(parts))
        )
        put(server, "b")
        wait_until(lambda: uploads)
        getattr(server, end)()
    released.set()
    for upload in uploads:
        upload.join()
    for path in location.glob("*.changes"):
        with path.open("rb") as file:
            _, records = read_segment(file, path.name)
        assert records
