"""Runs pytest on tests that are skipped in every possible way."""

import os
import subprocess
import sys

import pytest

from tests.harness.paths import ROOT
from tests.harness.skips import ALLOWED_REASONS

pytestmark = pytest.mark.ci

TESTS = f"""
import pytest

@pytest.fixture
def missing(): pytest.skip("in a fixture")
def test_fixture(missing): pass

@pytest.mark.skipif(True, reason="by a mark")
def test_mark(): pass

def test_body(): pytest.skip("in the test")
def test_allowed(): pytest.skip({min(ALLOWED_REASONS)!r})
"""


@pytest.mark.parametrize(
    ("ci", "summary"), [("true", "1 failed, 1 skipped, 3 errors"), ("", "5 skipped")]
)
def test_only_ci_fails_on_a_skip_that_is_not_listed(ci, summary, tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text("import pytest; pytest.importorskip('missing')")
    options = ["-q", "-p", "tests.harness.skips", "--continue-on-collection-errors"]
    result = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "--disable-plugin-autoload"],
        cwd=tmp_path,
        env={**os.environ, "CI": ci, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
    )
    assert summary in result.stdout
