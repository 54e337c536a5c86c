"""Restores the continuous backups that 0.8.0 wrote, intact and damaged. Never regenerate them.

Both have a full backup at revision 1, and a segment for each of the puts a, b and c. Before c, the
cluster got the lease 7, the user ann and the v2 key x.
"""

import random
import shutil
from pathlib import Path

import pytest

from tests.harness.samples.backups_0_8 import KEY, SAMPLES
from tests.harness.servers.backups import inspect, new_key, restored
from tests.harness.servers.transfers import run
from tests.harness.tiers import first_in_smoke
from vard_http._backup.stopped_member import read_member


@pytest.fixture(params=["plain", "encrypted"])
def location(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return shutil.copytree(SAMPLES / request.param, tmp_path / "location")


def test_the_sample_is_restored(location):
    assert restored(location, *KEY) == {
        "revision": 4,
        "keys": {"a": ("value", 2, 0), "b": ("value", 3, 0), "c": ("value", 4, 0)},
        "leases": {7},
        "users": {"ann"},
        "v2": {"x": "1"},
    }


def test_snapshot_status_describes_the_sample(location, capsys):
    run("snapshot", "status", location, *KEY, "-w", "table")
    rows = {line[:12].strip(): line[12:] for line in capsys.readouterr().out.splitlines()}
    assert rows.items() >= {"revision": "4", "keys": "3", "v2 keys": "1", "verified": "yes"}.items()


@pytest.mark.parametrize("revision", first_in_smoke([1, 2, 3, 4]))
def test_any_damage_names_its_piece_and_the_last_state(location, revision):
    rng = random.Random(revision)
    (file,) = location.glob(f"*-r{revision}-*")
    data = file.read_bytes()
    other = next(each for each in sorted(location.iterdir(), reverse=True) if each != file)
    versions = [b"", data[: rng.randrange(len(data))], data + b"x", other.read_bytes()]
    flips = rng.sample(range(len(data)), 4)
    versions += [data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :] for at in flips]
    for version in versions:
        file.write_bytes(version)
        error = run("restore", location, *KEY, status=1)
        assert file.name in error
        assert revision == 1 or f"give --to-revision {revision - 1}" in error
        assert list(Path().iterdir()) == [Path("location")]
    assert file.name in inspect(location, *KEY, status=1)["backups"][0]["problems"][0]
    if revision > 1:
        assert restored(location, *KEY, "--to-revision", revision - 1)["revision"] == revision - 1


def test_a_missing_segment_is_found_even_without_the_key(location):
    next(location.glob("*-r3-*")).unlink()
    assert "is missing, between" in inspect(location, status=1)["backups"][0]["problems"][0]
    assert "give --to-revision 2" in run("restore", location, *KEY, status=1)


@pytest.mark.parametrize(
    ("option", "reason"),
    [
        ("--to-revision=5", "the backup ends before it"),
        ("--to-time=2020-01-01T00:00:00Z", "the oldest state is revision 1"),
        ("--to-time=2999-01-01", "in the future"),
        ("--cluster=abc", "no backup of abc"),
    ],
)
def test_a_state_that_the_location_lacks_is_an_error(option, reason, tmp_path):
    assert reason in run("restore", SAMPLES / "plain", option, "--data-dir", tmp_path, status=1)


def test_the_right_key_is_needed(tmp_path):
    restore = ("restore", SAMPLES / "encrypted", "--data-dir", tmp_path / "data")
    assert "give its key with --identity" in run(*restore, status=1)
    new_key(tmp_path / "key")
    assert "no key in --identity" in run(*restore, "--identity", tmp_path / "key", status=1)
    assert "not an identity file" in run(*restore, "--identity", __file__, status=1)


@pytest.mark.parametrize("token", [(), ("--initial-cluster-token", "token")])
def test_only_members_with_the_same_state_get_the_same_cluster_id(token, tmp_path):
    ids = []
    for name, revision in (("a", 3), ("b", 3), ("c", 2)):
        flags = ["--name", name, "--data-dir", tmp_path / name, *token]
        flags += [
            "--initial-cluster",
            "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3",
        ]
        run("restore", SAMPLES / "plain", "--to-revision", revision, *flags)
        ids.append(read_member(tmp_path / name).cluster_id)
    assert ids[0] == ids[1] != ids[2]
