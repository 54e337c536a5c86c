"""Whichever file operation fails, the next start succeeds and has every acknowledged write."""

import re
import subprocess
import sys

import pytest

from tests.e2e.faults.shim import MISSING, compiled
from tests.harness.paths import ROOT


@pytest.mark.parametrize(
    ("phases", "options"),
    [
        ("checkpoint,shutdown", "--stride=5"),
        ("start,recovery,writes,shrinking,indexing", "--stride=17"),
        ("conversion,rewrite,installation,backup", "--stride=29 --sync-stride=2"),
        ("installation-v2,installation-v3", "--stride=19 --sync-stride=5"),
        ("restore-volume", "--stride=41 --faults=EIO"),
        ("first-start,salvage,restore,import,server", "--stride=83 --sync-stride=11"),
    ],
)
def test_no_failed_file_operation_does_harm(phases, options):
    if compiled() is None:
        pytest.skip(MISSING)
    command = [sys.executable, "-m", "tests.e2e.faults.file_operations", f"--phases={phases}"]
    result = subprocess.run([*command, *options.split()], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
    assert re.findall(r"(\S+): [1-9]\d* faults", result.stdout) == phases.split(",")
