"""Tests of each rule of log rotation, with a clock that stands still."""

import gzip
import time
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from vard_http._config.log.rotating_file import RotatingFile
from vard_http._config.log.rotation import parse_log_rotation

NOW = datetime(2026, 1, 31, 12, tzinfo=UTC)
FIRST = "etcd-2026-01-31T12-00-00.000.log"
SECOND = "etcd-2026-01-31T12-00-00.001.log"


def write(directory: Path, rules: str, letters: str) -> dict[str, str]:
    """Writes half a MiB for each letter, and returns the letters in each file."""
    file = RotatingFile(directory / "etcd.log", parse_log_rotation(rules), lambda: NOW)
    with closing(file):
        for letter in letters:
            file.write(letter * (1 << 19))
    found = {}
    for path in directory.iterdir():
        data = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
        found[path.name] = data[:: 1 << 19].decode()
    return found


def test_a_full_file_is_renamed_and_no_backup_is_overwritten(tmp_path: Path) -> None:
    directory = tmp_path / "new"
    write(directory, '{"maxsize": 1}', "a")
    assert write(directory, '{"MaxSize": 1}', "bcde") == {
        FIRST: "ab",
        SECOND: "cd",
        "etcd.log": "e",
    }


@pytest.mark.parametrize("rule", ['"maxbackups": 2', '"maxage": 7'])
def test_old_backups_are_removed_but_no_other_files(tmp_path: Path, rule: str) -> None:
    kept = {"etcd-2026-01-25T00-00-00.000.log": "x", "etcd-old.log": "x"}
    for name in (*kept, "etcd-2026-01-24T00-00-00.000.log"):
        (tmp_path / name).write_text("x")
    assert write(tmp_path, f'{{"maxsize": 1, {rule}}}', "abc") == {
        **kept,
        FIRST: "ab",
        "etcd.log": "c",
    }


def test_backups_are_compressed(tmp_path: Path) -> None:
    files = write(tmp_path, '{"maxsize": 1, "compress": true}', "abcde")
    assert files == {f"{FIRST}.gz": "ab", f"{SECOND}.gz": "cd", "etcd.log": "e"}


def test_names_can_have_the_local_time(tmp_path: Path) -> None:
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "EAST-2")
            time.tzset()
            assert FIRST in write(tmp_path / "utc", '{"maxsize": 1}', "abc")
            local = write(tmp_path / "local", '{"maxsize": 1, "localtime": true}', "abc")
    finally:
        time.tzset()
    assert FIRST.replace("T12", "T14") in local
