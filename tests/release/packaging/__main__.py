"""Installs the wheel in dist/ into a new environment and tests it, for `make dist`."""

import sys
import tempfile
from pathlib import Path

from tests.harness.servers.distributions import (
    install,
    output,
    run_embedding_examples,
    smoke_test_installation,
)

EXAMPLE_PACKAGES = ("aetcd", "pytest", "pytest-asyncio")
"""The examples of docs/guides/embedding.md need these."""


def main() -> int:
    (wheel,) = Path("dist").glob("*.whl")
    with tempfile.TemporaryDirectory(prefix="vard-http-dist-") as directory:
        print(f"Installing {wheel} with its dependencies into a fresh environment", flush=True)
        commands = install(wheel, Path(directory) / "venv", *EXAMPLE_PACKAGES, download=True)
        for command in ("vard-http", "vardctl"):
            print(output(commands, command, "--version").rstrip())
        smoke_test_installation(commands, print)
        examples = Path(directory) / "examples"
        examples.mkdir()
        print(run_embedding_examples(commands, examples))
    return 0


if __name__ == "__main__":
    sys.exit(main())
