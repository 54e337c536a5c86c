"""Type-checks the Python examples in the README and the manual."""

import re
import subprocess
import sys

import pytest

from tests.harness.paths import ROOT


@pytest.mark.timeout(300)  # mypy may have no cache yet
def test_the_examples_pass_mypy(tmp_path):
    files = []
    for page in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")):
        if page.parent.name == "internals" or page.name == "python-classes.md":
            continue  # Their code is not meant to be complete.
        for number, block in enumerate(re.findall(r"```python\n(.*?)```", page.read_text(), re.S)):
            files.append(tmp_path / f"{page.stem.replace('-', '_')}_{number}.py")
            files[-1].write_text(block)
    assert files
    command = [sys.executable, "-m", "mypy", "--allow-untyped-defs", *files]  # One is a test.
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
