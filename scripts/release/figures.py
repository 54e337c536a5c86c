"""Discards the published benchmark results if they no longer describe the source.

Timed rounds take an hour and differ by up to 30%, so repeating them after a small fix would show
nothing. Counts of instructions repeat within 1%. They are therefore stored beside the results,
which hold for one version until a count moves by more than TOLERANCE.
"""

import argparse
import json
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from loadtest.report import RESULTS_FILE
from vard_http import __version__

TOLERANCE: Final = 0.02
COST_FILE: Final = "cost.json"


@dataclass(frozen=True)
class Cost:
    """Holds the instructions that each operation takes in one state of the source."""

    version: str
    instructions: Mapping[str, float]


def discard_if_outdated(directory: Path, current: Cost) -> list[str]:
    """Returns the reasons for which the results in `directory` were deleted, if they were.

    The stored cost is only replaced together with the results, so that small changes add up.
    """
    path = directory / COST_FILE
    if path.exists():
        reasons = list(_differences(Cost(**json.loads(path.read_text())), current))
    else:
        reasons = [f"{path} is missing"]
    if reasons:
        (directory / RESULTS_FILE).unlink(missing_ok=True)
        path.write_text(json.dumps(asdict(current), indent=1) + "\n")
    return reasons


def _differences(stored: Cost, current: Cost) -> Iterator[str]:
    if stored.version != current.version:
        yield f"they are from version {stored.version}"
    for operation, before in stored.instructions.items():
        if operation not in current.instructions:
            yield f"{operation} is no longer counted"
        elif abs(change := current.instructions[operation] / before - 1) > TOLERANCE:
            yield f"the cost of {operation} has changed by {change:+.1%}"


def main() -> None:
    parser = argparse.ArgumentParser("python -m scripts.release.figures", description=__doc__)
    parser.add_argument("counts", type=Path, help="the file that `make bench-cost` has saved")
    parser.add_argument("directory", type=Path, help=f"the directory of {RESULTS_FILE}")
    options = parser.parse_args()
    current = Cost(__version__, json.loads(options.counts.read_text()))
    if reasons := discard_if_outdated(options.directory, current):
        print("The benchmark results must be measured again:", *reasons, sep="\n    ")
    else:
        print("The benchmark results still hold.")


if __name__ == "__main__":
    main()
