"""What `make` tells people."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from tests.harness.processes import start_server
from tests.harness.timeouts import PATIENCE

ROOT = Path(__file__).parents[2]


def test_make_run_on_a_taken_port_says_what_to_type(tmp_path: Path) -> None:
    made = f"--file={ROOT}/Makefile", f"VENV={ROOT}/.venv", f"--old-file={ROOT}/.venv/.run"
    with start_server("vard") as other:
        said = subprocess.run(
            ["make", *made, "run", f"PORT={other.port}"],
            cwd=tmp_path,
            env={name: value for name, value in os.environ.items() if not name.startswith("MAKE")},
            capture_output=True,
            text=True,
            timeout=PATIENCE,
        )
    assert said.returncode != 0
    assert f"take others with 'make run PORT={other.port + 10000}'" in said.stderr
