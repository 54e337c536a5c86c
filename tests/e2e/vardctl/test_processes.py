"""Checks how the descendants of a process are found in /proc."""

from pathlib import Path

import pytest

from vard_http._vardctl.commands.coordination.processes import descendants


@pytest.fixture
def proc(tmp_path: Path) -> Path:
    """Returns a fake /proc. Each process has an ID, a name and a parent."""
    processes = [
        *((1, "init", 0), (20, "lock", 1), (30, "sh", 20), (31, "a) R (b", 20)),
        *((40, "sleep", 30), (41, "sleep", 31), (50, "other", 1)),
    ]
    for pid, name, parent in processes:
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "stat").write_text(f"{pid} ({name}) S {parent} {pid} {pid} 0\n")
    (tmp_path / "99").mkdir()  # this process exited during the scan
    (tmp_path / "meminfo").touch()
    return tmp_path


@pytest.mark.parametrize(
    ("pid", "expected"), [(20, [30, 31, 40, 41]), (30, [40]), (40, []), (99, [])]
)
def test_descendants_include_grandchildren(proc: Path, pid: int, expected: list[int]) -> None:
    assert sorted(descendants(pid, proc)) == expected
