"""Tests temporary files and directories."""

import fcntl
from pathlib import Path

import pytest

from vard_http._util.files import atomic_write, scratch_directory


def test_scratch_files_that_are_in_use_are_not_removed(tmp_path: Path) -> None:
    with scratch_directory(tmp_path) as directory, atomic_write(tmp_path / "first"):
        (directory / "data").touch()
        with atomic_write(tmp_path / "second"):
            assert (directory / "data").exists()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["first", "second"]


def test_a_write_succeeds_if_another_begins_before_its_file_is_locked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lock_late(descriptor: int, operation: int) -> None:
        monkeypatch.undo()
        with atomic_write(tmp_path / "second"):
            fcntl.flock(descriptor, operation)

    monkeypatch.setattr(fcntl, "flock", lock_late)
    with atomic_write(tmp_path / "first") as file:
        file.write(b"data")
    assert (tmp_path / "first").read_bytes() == b"data"
