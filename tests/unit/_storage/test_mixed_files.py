"""Mixes the files of a data directory from different moments, each whole, cut or altered.

Whatever reads such a directory has all writes that its commit record names, or says that it has
not. MIXED_FILES_SEEDS sets the number of damaged mixes.
"""

import itertools
import os
import random
import ssl
from typing import NamedTuple

import msgspec
import pytest

from tests.harness.in_process.stepped_member import TERM, SteppedMember
from tests.harness.samples.backup_content import files
from tests.harness.tiers import first_in_smoke
from tests.harness.waiting import wait_until
from vard_http._cli.main import main
from vard_http._rejoin.detection import LossDetector
from vard_http._replica.errors import DataLost
from vard_http._replica.start import StartError
from vard_http._storage import StorageError, set_aside
from vard_http._storage.commit_record import COMMIT_RECORD, read_record
from vard_http._storage.notes import NOTES, Notes, OutdatedNote
from vard_http.raft.incarnation import Incarnation

MAIN = "vard.db"
WAL = "vard.db-wal"
NAMES = (MAIN, WAL, COMMIT_RECORD)
NO_LOSS = "no loss was found"
FOREIGN = "another program's SQLite database"
OUTDATED = "a peer has seen a longer log"
SEEDS = int(os.environ.get("MIXED_FILES_SEEDS", "40"))


class Moment(NamedTuple):
    contents: dict[str, bytes]
    keys: list[bytes]
    verdict: OutdatedNote | None = None
    """What a member with an earlier log would note, once a peer had told it of this moment."""


class Run:
    """Writes keys, and copies the directory whenever its record is current."""

    def __init__(self, directory):
        self.directory = directory
        self.keys = []
        self.moments = {}
        self.verdict = None

    def write(self, member, count):
        for _ in range(count):
            number = len(self.keys)
            self.keys.append(b"k%d" % number if number % 3 else b"large%d" % number)
            member.put(self.keys[-1])

        def fills_both_slots():
            member.storage.record_commit(member.index, TERM)
            if (record := read_record(self.directory)) is None:
                return False
            content = (self.directory / COMMIT_RECORD).read_bytes()
            first, second = content[: len(content) // 2], content[len(content) // 2 :]
            return first == second and record.position.entry_index == member.index

        wait_until(fills_both_slots, "the commit record")
        replica = member.replica
        self.verdict = OutdatedNote(replica.cluster_id, replica.me, member.index, OUTDATED)

    def copy(self, name):
        paths = filter(os.path.exists, (self.directory / each for each in NAMES))
        contents = {path.name: path.read_bytes() for path in paths}
        self.moments[name] = Moment(contents, list(self.keys), self.verdict)


@pytest.fixture(scope="module")
def moments(tmp_path_factory):
    run = Run(tmp_path_factory.mktemp("run"))
    with SteppedMember(run.directory) as member:
        run.write(member, 6)
        run.copy("early")
        run.write(member, 6)
        run.copy("late")
        member.storage.checkpoint()
        run.copy("checkpointed")
        run.write(member, 1)
        member.take_snapshot()
        run.copy("snapshot")
        run.write(member, 3)
        run.copy("last")
    run.copy("stopped")
    with SteppedMember(run.directory) as member:
        run.write(member, 1)
        run.copy("restarted")
        member.storage.checkpoint()
        run.write(member, 1)
        run.copy("again")
        member.storage.rewrite()
        run.write(member, 1)
        run.copy("rewritten")
    run.copy("end")
    return run.moments


def whole(content, rng):
    return content


def cut(content, rng):
    return content[: rng.randrange(len(content))]


def zeroed(content, rng):
    return cut(content, rng).ljust(len(content), b"\0")


def flipped(content, rng):
    place = rng.choice([place for place, byte in enumerate(content) if byte])
    return content[:place] + bytes([content[place] ^ 1 << rng.randrange(8)]) + content[place + 1 :]


def build(directory, sources, damages=(whole,) * 3, rng=None):
    directory.mkdir()
    (directory / "LOCK").touch()
    for name, source, damage in zip(NAMES, sources, damages, strict=True):
        if name in source.contents:
            (directory / name).write_bytes(damage(source.contents[name], rng))
    return directory


def add_notes(directory, notes, damage=whole, rng=None):
    (directory / NOTES).write_bytes(damage(msgspec.json.encode(notes), rng))


def data_files(directory):
    return {name: content for name, content in files(directory).items() if "LOCK" not in str(name)}


def started_keys(directory):
    with SteppedMember(directory) as member:
        replica = member.replica
        if (directory / NOTES).exists():
            LossDetector(replica, replica.raft, (), (), ssl.create_default_context).check_verdict()
        return member.intact_keys()


def saved_keys(command, directory, capsys):
    """Returns the keys after a restore of what the command saves, or None, and its messages."""
    backup = directory.with_name(f"{directory.name}.{command}")
    restored = backup.with_name(f"{backup.name}.restored")
    capsys.readouterr()
    status = main([command, f"--data-dir={directory}", str(backup)])
    report = capsys.readouterr().err
    if status:
        return None, report
    assert main(["restore", str(backup), f"--data-dir={restored}"]) == 0
    return started_keys(restored), report


def check_readers(directory, required, capsys):
    before = data_files(directory)
    salvaged, report = saved_keys("salvage", directory, capsys)
    assert NO_LOSS not in report or salvaged >= set(required)
    backed_up, _ = saved_keys("backup", directory, capsys)
    assert backed_up is None or backed_up >= set(required)
    assert (main(["inspect", str(directory)]) == 0) == (backed_up is not None)
    assert data_files(directory) == before
    try:
        assert started_keys(directory) >= set(required)
    except DataLost:
        assert (directory / NOTES).exists()
    except (StorageError, StartError) as error:
        message = str(error)
        assert "vard-http salvage" in message or "delete that file" in message or FOREIGN in message


def test_each_moment_starts_with_its_own_files(moments, tmp_path):
    for name, moment in moments.items():
        assert started_keys(build(tmp_path / name, [moment] * 3)) == set(moment.keys)


def test_a_record_that_lags_or_is_missing_stops_no_start(moments, tmp_path):
    for name, record in (("lags", moments["early"]), ("missing", Moment({}, []))):
        directory = build(tmp_path / name, [moments["again"], moments["again"], record])
        assert started_keys(directory) == set(moments["again"].keys)


@pytest.mark.parametrize("stopped", ["stopped", "end"])
def test_any_earlier_wal_is_dropped_beside_a_stopped_members_file(moments, stopped, tmp_path):
    """`rsync` without `--delete` leaves the WAL of an earlier copy."""
    for name in itertools.takewhile(stopped.__ne__, moments):
        directory = build(tmp_path / name, [moments[stopped], moments[name], moments[stopped]])
        assert started_keys(directory) == set(moments[stopped].keys)


@pytest.mark.ci
@pytest.mark.parametrize("damage", first_in_smoke([cut, zeroed]))
def test_a_wal_without_its_end_is_rejected_and_can_be_put_back(moments, damage, tmp_path, capsys):
    late = moments["late"]
    for seed in range(5):
        damages = (whole, damage, whole)
        directory = build(tmp_path / str(seed), [late] * 3, damages, random.Random(seed))
        before = data_files(directory)
        with pytest.raises(StorageError, match=r"latest writes are missing|is damaged"):
            started_keys(directory)
        assert data_files(directory) == before
        salvaged, report = saved_keys("salvage", directory, capsys)
        assert "the latest writes are missing" in report
        assert salvaged is None or salvaged == set(late.keys[: len(salvaged)])
        (directory / WAL).write_bytes(late.contents[WAL])
        assert started_keys(directory) == set(late.keys)


def test_a_wal_is_rejected_beside_a_file_that_lacks_a_whole_run(tmp_path):
    directory = tmp_path / "data"
    run = Run(directory)
    for name in ("first", "second", "third"):
        with SteppedMember(directory) as member:
            run.write(member, 1)
            run.copy("killed")
        run.copy(name)
    sources = [run.moments[name] for name in ("first", "killed", "killed")]
    with pytest.raises(StorageError, match="older or newer"):
        started_keys(build(tmp_path / "mixed", sources))


def test_the_wal_of_another_database_is_never_applied(tmp_path):
    """Both have the same member and the same number of runs, as after a wipe."""
    runs = [Run(tmp_path / name) for name in ("one", "other")]
    for run, count in zip(runs, (2, 1), strict=True):
        for number in range(2):
            with SteppedMember(run.directory) as member:
                run.write(member, count)
                run.copy(f"killed {number}")
            run.copy(f"stopped {number}")
    for number, (own, other) in enumerate(itertools.permutations(runs)):
        stopped = own.moments["stopped 0"]
        foreign = other.moments["killed 1"]
        directory = build(tmp_path / str(number), [stopped, foreign, stopped])
        try:
            assert started_keys(directory) == set(stopped.keys)
            assert (directory / f"{WAL}.leftover").read_bytes() == foreign.contents[WAL]
        except StorageError:
            (directory / WAL).unlink()
            assert started_keys(directory) == set(stopped.keys)


def test_a_member_does_not_start_empty_beside_its_record(moments, tmp_path):
    nothing = Moment({}, [])
    directory = build(tmp_path / "data", [nothing, nothing, moments["late"]])
    with pytest.raises(StorageError, match="it is missing"):
        started_keys(directory)
    assert set_aside.has_had_data(directory)
    assert set_aside.move_database(directory)
    assert started_keys(directory) == set()


def test_a_power_cut_may_tear_either_slot_of_the_record(moments, tmp_path):
    late = moments["late"]
    record = late.contents[COMMIT_RECORD]
    half = len(record) // 2
    for number, torn in enumerate((record[:half] + bytes(half), bytes(half) + record[half:])):
        directory = build(tmp_path / str(number), [late, moments["early"], late])
        (directory / COMMIT_RECORD).write_bytes(torn)
        with pytest.raises(StorageError, match="latest writes are missing"):
            started_keys(directory)
        (directory / WAL).write_bytes(late.contents[WAL])
        assert started_keys(directory) == set(late.keys)


def test_an_unreadable_record_can_be_deleted(moments, tmp_path):
    directory = build(tmp_path / "data", [moments["late"]] * 3)
    (directory / COMMIT_RECORD).write_bytes(b"")
    with pytest.raises(StorageError, match="delete that file"):
        started_keys(directory)
    (directory / COMMIT_RECORD).unlink()
    assert started_keys(directory) == set(moments["late"].keys)


@pytest.mark.ci
def test_every_whole_mix_has_the_recorded_writes_or_is_rejected(moments, tmp_path):
    """The latest record that a mix satisfies demands the most, so the search goes backwards."""
    for names in itertools.product(moments, repeat=2):
        for latest in reversed(moments):
            sources = [moments[name] for name in (*names, latest)]
            directory = build(tmp_path / "-".join((*names, latest)), sources)
            try:
                keys = started_keys(directory)
            except StorageError, StartError:
                continue
            assert keys >= set(moments[latest].keys), directory.name
            assert keys in [set(moment.keys) for moment in moments.values()], directory.name
            break


@pytest.mark.ci
def test_a_noted_loss_stops_exactly_the_files_of_earlier_moments(moments, tmp_path):
    for names in itertools.product(moments, repeat=2):
        data, noted = (moments[name] for name in names)
        directory = build(tmp_path / "-".join(names), [data] * 3)
        add_notes(directory, Notes(verdict=noted.verdict))
        if len(data.keys) < len(noted.keys):
            with pytest.raises(DataLost, match=OUTDATED):
                started_keys(directory)
        else:
            assert started_keys(directory) == set(data.keys)


@pytest.mark.parametrize("seed", first_in_smoke(range(SEEDS)))
def test_no_reader_of_a_damaged_mix_loses_a_write_in_silence(moments, seed, tmp_path, capsys):
    rng = random.Random(seed)
    choices = list(moments.values())
    usual = rng.choice(choices)
    sources = [rng.choice((usual, usual, rng.choice(choices))) for _ in NAMES]
    damages = rng.choices((whole, cut, zeroed, flipped), (5, 1, 1, 1), k=len(NAMES))
    directory = build(tmp_path / "data", sources, damages, rng)
    ordinary = Notes(Incarnation(1, 1, "created"), force_flag=False)
    if notes := rng.choice((None, ordinary, Notes(verdict=rng.choice(choices).verdict))):
        add_notes(directory, notes, rng.choice((whole, whole, cut, zeroed, flipped)), rng)
    check_readers(directory, sources[-1].keys, capsys)
