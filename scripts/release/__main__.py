"""The entry point of `make verify-release`."""

import sys
from pathlib import Path

from scripts.release.command import main
from scripts.release.steps import STEPS

if __name__ == "__main__":
    sys.exit(main(STEPS, Path(__file__).parents[2], sys.argv[1:]))
