"""`vard-http salvage` saves what is intact, invents nothing, and reports every loss."""

import os
import random
import shutil
import sqlite3
from contextlib import closing
from typing import NamedTuple

import pytest

from tests.harness.in_process.stepped_member import SteppedMember, v3_values, value_of
from tests.harness.samples.backup_content import files, tree_json
from tests.harness.tiers import first_in_smoke
from vard_http._cli.main import main
from vard_http._statemachine.v2 import Set, encode
from vard_http._storage.drafts import PAGE_SIZE
from vard_http.raft import HardState

KEYS = [b"k%d" % n if n % 4 else b"large%d" % n for n in range(120)]
IN_SNAPSHOT = 100
CHECKPOINTED = 110
NO_LOSS = "no loss was found"
SEEDS = int(os.environ.get("SALVAGE_SEEDS", "20"))


@pytest.fixture(scope="module")
def originals(tmp_path_factory):
    root = tmp_path_factory.mktemp("originals")
    with SteppedMember(root / "stopped") as member:
        for count, key in enumerate(KEYS, 1):
            member.put(key)
            if count == IN_SNAPSHOT:
                member.take_snapshot()
            if count == CHECKPOINTED:
                member.storage.checkpoint(truncate=True)
        shutil.copytree(root / "stopped", root / "killed")
    return root


@pytest.fixture
def killed(originals, tmp_path):
    return shutil.copytree(originals / "killed", tmp_path / "killed")


@pytest.fixture
def stopped(originals, tmp_path):
    return shutil.copytree(originals / "stopped", tmp_path / "stopped")


class Result(NamedTuple):
    """The keys are those of a member that was restored from the backup, or None without one."""

    report: str
    v2: list | None = None
    v3: list | None = None


@pytest.fixture
def salvage(tmp_path, capsys):
    def run(data_dir, *flags):
        backup = tmp_path / "backup"
        restored = tmp_path / "restored"
        shutil.rmtree(restored, ignore_errors=True)
        backup.unlink(missing_ok=True)
        before = files(data_dir)
        capsys.readouterr()
        status = main(["salvage", f"--data-dir={data_dir}", str(backup), *flags])
        report = capsys.readouterr().err
        assert files(data_dir) == before
        assert backup.exists() == (status == 0)
        if status:
            return Result(report)
        assert main(["restore", str(backup), f"--data-dir={restored}"]) == 0
        with SteppedMember(restored) as member:
            member.put(b"new")
            assert b"new" in member.intact_keys()
            values = v3_values(member.replica.v3.store)
            assert all(value == value_of(key) for key, value in values.items())
            v2 = [key for key in KEYS if member.machine.store.peek(b"/1/" + key)]
            return Result(report, v2, [key for key in KEYS if key in values])

    return run


def edit(data_dir, script):
    with closing(sqlite3.connect(data_dir / "vard.db")) as connection:
        connection.executescript(script)


def overwrite(path, offset, data):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def test_an_intact_directory_loses_nothing(killed, salvage):
    report, v2, v3 = salvage(killed)
    assert NO_LOSS in report
    assert v2 == v3 == KEYS


def test_a_lost_wal_costs_the_writes_since_the_checkpoint(killed, salvage):
    (killed / "vard.db-wal").unlink()
    report, v2, v3 = salvage(killed)
    assert "vard.db-wal is lost" in report
    assert v2 == v3 == KEYS[:CHECKPOINTED]


def test_a_merged_file_with_the_mark_of_an_earlier_version_loses_nothing(stopped, salvage):
    edit(stopped, "PRAGMA user_version=1")
    assert salvage(stopped)[1:] == (KEYS, KEYS)


@pytest.mark.parametrize("offset", [0, 1000])
def test_a_damaged_wal_is_read_further_only_on_request(killed, salvage, offset):
    overwrite(killed / "vard.db-wal", offset, b"damage")
    assert salvage(killed).v3 == KEYS[:CHECKPOINTED]
    assert salvage(killed, "--allow-gaps").v3 == KEYS


def test_the_tables_are_found_without_the_first_page(stopped, salvage):
    overwrite(stopped / "vard.db", 0, bytes(PAGE_SIZE))
    assert salvage(stopped)[1:] == (KEYS, KEYS)


def test_a_table_that_looks_empty_is_not_taken_for_intact(stopped, salvage):
    with SteppedMember(stopped) as member:
        member.commit(encode(Set(1, b"/1/several-pages", b"x" * 3 * PAGE_SIZE)))
    path = stopped / "vard.db"
    with closing(sqlite3.connect(path)) as connection:
        starts = dict(connection.execute("SELECT name, (rootpage - 1) * 4096 FROM sqlite_master"))
    overwrite(path, starts["log"], path.read_bytes()[starts["change"] :][:PAGE_SIZE])
    assert "writes may be missing" in salvage(stopped).report


@pytest.mark.parametrize(
    ("stores_commit", "message"), [(True, "end of the log is damaged"), (False, "the log is empty")]
)
def test_an_emptied_log_is_reported(stopped, salvage, stores_commit, message):
    if stores_commit:
        with SteppedMember(stopped) as member:
            member.storage.append((), HardState(1, 0, member.index))
    edit(stopped, "DELETE FROM log")
    report, v2, _ = salvage(stopped)
    assert message in report
    assert v2 == KEYS[:IN_SNAPSHOT]


def test_a_page_that_lists_too_few_entries_at_the_end_of_the_log_is_reported(tmp_path, salvage):
    with SteppedMember(tmp_path / "data") as member:
        for key in KEYS[1:4]:
            member.put(key)
    path = tmp_path / "data" / "vard.db"
    with closing(sqlite3.connect(path)) as connection:
        starts = dict(connection.execute("SELECT name, (rootpage - 1) * 4096 FROM sqlite_master"))
    count = starts["log"] + 4  # This is the low byte of the page's number of cells.
    overwrite(path, count, bytes([path.read_bytes()[count] - 1]))
    assert "end of the log is damaged" in salvage(path.parent).report


def test_a_stale_wal_is_left_out(stopped, killed, salvage, tmp_path):
    with SteppedMember(stopped) as member:
        member.put(b"later")
    shutil.copy(killed / "vard.db-wal", stopped)
    assert NO_LOSS in salvage(stopped).report
    with SteppedMember(tmp_path / "restored") as member:
        assert member.intact_keys() >= {*KEYS, b"later"}


def test_the_log_is_applied_past_a_damaged_entry_only_on_request(stopped, salvage):
    edit(stopped, "UPDATE log SET first = -1 WHERE last = 213")
    report, v2, v3 = salvage(stopped)
    assert "entries 212 to 213 are lost" in report
    assert v2 == v3 == KEYS[:105]
    assert salvage(stopped, "--allow-gaps").v3 == KEYS[:105] + KEYS[106:]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("damage", "message", "kept"),
    [
        ("UPDATE value SET crc = 0 WHERE id = 1", "large0 has lost its value", KEYS[1:]),
        ("UPDATE row_batch SET crc = 0 WHERE id < 30", "revisions from 1 to", KEYS[30:]),
        ("DELETE FROM row_batch WHERE id < 30", "revisions from 1 to", KEYS[30:]),
        ("UPDATE fact SET crc = 0", "auth may be disabled", KEYS),
        ("INSERT INTO row_batch SELECT * FROM value LIMIT 1", "revisions from", KEYS),
        ("DELETE FROM fact", "auth may be disabled", KEYS),
        ("UPDATE snapshot SET crc = 0", "the snapshot is damaged", KEYS),
    ],
)
def test_a_gap_needs_consent(stopped, salvage, damage, message, kept):
    edit(stopped, damage)
    refused = salvage(stopped)
    assert refused.v3 is None
    assert message in refused.report
    report, v2, v3 = salvage(stopped, "--allow-gaps")
    assert message in report
    assert v2 == KEYS
    assert set(v3) >= set(kept)


def test_damaged_rows_are_rebuilt_from_a_complete_log(tmp_path, salvage):
    with SteppedMember(tmp_path / "data") as member:
        member.put(KEYS[0])
        member.storage.write_slice()
    edit(tmp_path / "data", "UPDATE row_batch SET crc = 0")
    assert salvage(tmp_path / "data").v3 == KEYS[:1]


def test_v2_keys_whose_directory_is_unknown_go_to_lost_and_found(tmp_path, salvage):
    with SteppedMember(tmp_path / "data") as member:
        member.commit(encode(Set(1, b"/1/a/filler", b"x" * 70_000)))
        member.commit(encode(Set(1, b"/1/a/orphan", b"found")))
        member.take_snapshot()
    edit(tmp_path / "data", "DELETE FROM snapshot_chunk WHERE length(data) > 70000")
    salvage(tmp_path / "data", "--allow-gaps")
    with SteppedMember(tmp_path / "restored") as member:
        assert '"/lost+found/0/orphan","value":"found"' in tree_json(member.machine.store)


def test_a_running_member_is_refused(stopped, salvage):
    with SteppedMember(stopped):
        assert "is in use" in salvage(stopped).report


def test_no_file_is_overwritten_or_added_to_the_directory(stopped, killed, tmp_path):
    before = files(tmp_path)
    for target in (killed / "vard.db", stopped / "vard.db-wal"):
        assert main(["salvage", f"--data-dir={stopped}", str(target)]) == 1
    assert files(tmp_path) == before


def damage_at_random(path, rng):
    content = path.read_bytes()
    # The roots of the tables come first, and the end of a WAL cannot be told from a crash.
    end = rng.choice((20 * PAGE_SIZE, len(content) - 3 * PAGE_SIZE))
    page, other = (rng.randrange(0, end, PAGE_SIZE) for _ in range(2))
    match rng.randrange(6 if path.name == "vard.db" else 4):
        case 0:
            overwrite(path, page, rng.choice((bytes, rng.randbytes))(PAGE_SIZE))
        case 4:
            overwrite(path, page, content[other : other + PAGE_SIZE])
        case 5:
            os.truncate(path, page)
        case _:
            # A page has its header at the start, and its first cells at the end.
            offset = page + rng.choice((rng.randrange(-60, 16), rng.getrandbits(12))) % PAGE_SIZE
            overwrite(path, offset, bytes([content[offset] ^ 1 << rng.randrange(8)]))


@pytest.mark.parametrize("seed", first_in_smoke(range(SEEDS)))
def test_random_damage_gives_an_earlier_state_and_no_silent_loss(stopped, killed, salvage, seed):
    rng = random.Random(seed)
    path = rng.choice([stopped / "vard.db"] * 3 + [killed / "vard.db", killed / "vard.db-wal"])
    damage_at_random(path, rng)
    report, v2, v3 = salvage(path.parent)
    if NO_LOSS in report:
        assert v2 == v3 == KEYS
        return
    if v3 is not None:
        assert (v2, v3) == (KEYS[: len(v2)], KEYS[: len(v3)])
    report, _, more = salvage(path.parent, "--allow-gaps")
    assert more is not None or "nothing was salvaged" in report
    assert NO_LOSS not in report
