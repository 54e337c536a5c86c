"""Lists the checks of a release, in the order in which they run.

Steps that change files come before those that read these files, so that one pass is enough.
"""

import os
import shutil
from functools import partial
from pathlib import Path
from typing import Final

from loadtest.cases import GROUPS
from scripts.release.model import Part, Step
from tests.fuzz.targets import TARGETS
from tests.kubernetes import __main__ as kubernetes
from tests.kubernetes import loopback, programs
from tests.kubernetes.node import isolation
from tests.simulation.members.rare_states import BATCH_SEEDS
from tests.simulation.run import PROFILES
from vard_http import __version__

SEEDS: Final = 2000
SEEDS_PER_PART: Final = 10 * BATCH_SEEDS
"""A smaller batch would not be checked for the rare states."""

PYTHONS: Final = ("3.13", "3.14")

MANUAL: Final = ("docs", "*.md")
FOLLOWED_PAGES: Final = ("hand-back.md", "helm-reference.md")
"""The Kubernetes scenarios run commands from these pages."""

ROOT: Final = Path(__file__).parents[2]
OTHER_PAGES: Final = tuple(
    str(path.relative_to(ROOT))
    for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/*"))
    if path.name not in FOLLOWED_PAGES
)

HARNESSES: Final = ("tests/simulation", "tests/faults", "tests/fuzz", "tests/kubernetes")
"""None of these imports another, so a fix in one keeps the results of the others."""

NOT_RUN: Final = ("tests/*/test_*.py", "scripts/release/steps.py")
"""Only the last steps collect test modules. A changed command in this list has no result anyway."""

CHART: Final = "config/helm"
"""Only the Kubernetes scenarios and the last steps read it."""


def _tests_except(own_harness: str) -> tuple[str, ...]:
    return (*NOT_RUN, *(folder for folder in HARNESSES if folder != own_harness))


def _missing_for_python(version: str) -> str | None:
    is_installed = (ROOT / "build" / f"python-{version}").exists()
    return None if is_installed or shutil.which("micromamba") else "micromamba"


def _missing_for_bare_root() -> str | None:
    if os.geteuid():
        return "root"
    return None if shutil.which("debootstrap") else "`apt-get install debootstrap`"


def _missing_for_kubernetes(scenario: str) -> str | None:
    if not programs.are_obtainable():
        return f"micromamba, or {', '.join(programs.PROGRAM_NAMES)}"
    if scenario in isolation.SCENARIOS:
        return isolation.missing_requirement()
    if scenario in kubernetes.NEED_NAMESPACES and not loopback.can_isolate():
        return "network and mount namespaces"
    return None


def _make(target: str, flags: str) -> str:
    return f"make {target} FLAGS='{flags}'"


STEPS: Final = (
    Step(
        "dependencies",
        [Part("make upgrade")],
        (*MANUAL, CHART, "vard_http", "tests", "loadtest", "scripts"),
    ),
    Step(
        "simulation",
        [
            Part(_make("simulate", f"--profile {profile} --seeds {first}:{first + SEEDS_PER_PART}"))
            for first in range(0, SEEDS, SEEDS_PER_PART)
            for profile in PROFILES
        ],
        (*MANUAL, CHART, *_tests_except("tests/simulation"), "loadtest"),
    ),
    Step(
        "liveness",
        [Part(_make("simulate", "--profile liveness --seconds 900"))],
        (*MANUAL, CHART, *_tests_except("tests/simulation"), "loadtest"),
    ),
    Step(
        "faults",
        [Part(_make("faults", "--nodes 5 --seconds 600"))],
        (*MANUAL, CHART, *_tests_except("tests/faults"), "loadtest"),
    ),
    Step("upgrade", [Part("make check-upgrade")], (*MANUAL, CHART, *NOT_RUN, *HARNESSES)),
    Step(
        "fuzz",
        [Part(_make("fuzz", f"--target {target}")) for target in TARGETS],
        (*MANUAL, CHART, *_tests_except("tests/fuzz")),
    ),
    Step(
        "kubernetes",
        [
            # Without --only, a scenario that cannot run would be skipped, and count as passed.
            Part(_make("kubernetes", f"--only {name}"), partial(_missing_for_kubernetes, name))
            for name in kubernetes.SCENARIOS
        ],
        (*OTHER_PAGES, *_tests_except("tests/kubernetes")),
    ),
    Step(
        "soak",
        [Part(_make("kubernetes", "--soak 30"), partial(_missing_for_kubernetes, "soak"))],
        (*MANUAL, *_tests_except("tests/kubernetes")),
    ),
    Step(
        "benchmarks",
        [Part(_make("bench-compare", f"--rows {group.name}")) for group in GROUPS],
        (*MANUAL, CHART, *NOT_RUN, "tests"),
    ),
    Step("changelog", [Part(f"make check-release TAG=v{__version__}")]),
    Step("tests", [Part("make test-all CI=1")]),
    Step(
        "pythons",
        [
            Part(f"make test-pythons PYTHONS={version}", partial(_missing_for_python, version))
            for version in PYTHONS
        ],
    ),
    Step("bare", [Part(".ci/bare", _missing_for_bare_root)]),
)
