"""Checks on Linux that nothing needs what macOS lacks."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.paths import ROOT

HERE = Path(__file__).parent


def assert_passes(*command, **variables):
    result = subprocess.run(
        [sys.executable, "-m", *command],
        cwd=ROOT,
        env=os.environ | variables,
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.ci
def test_the_main_uses_work_without_linuxs_names_and_proc():
    assert_passes("pytest", "-x", HERE / "on_macos.py", PYTHONPATH=str(HERE / "like_macos"))


def test_no_module_uses_a_name_that_macos_lacks():
    assert_passes("mypy", "--platform=darwin", "--cache-dir=.mypy_cache/darwin", "vard_http")
