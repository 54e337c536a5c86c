"""Lists the checks of a release, in the order in which they run.

Steps that change files come before those that read these files, so that one pass is enough.
The nightly workflow runs the random checks for longer.
"""

import os
import shutil
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from loadtest.case import MAIN_SYNC_MS
from loadtest.cases import GROUPS, choose
from scripts.release.model import Part, Step
from tests.e2e.kubernetes import __main__ as kubernetes
from tests.e2e.kubernetes import loopback, programs
from tests.e2e.kubernetes.node import isolation
from tests.e2e.kubernetes.soak import MINUTES_TO_JUDGE
from tests.simulated.fuzz.targets import TARGETS
from tests.simulated.simulator.bad_days.procedures import PROCEDURES
from tests.simulated.simulator.profiles import PROFILES as CORE_PROFILES
from vard_http import __version__

SEEDS: Final = 200

MAIN_ROWS: Final = (
    "locust,v2-cluster,v2-real,v2-single,"
    "kubernetes,big,rows,apps,fan-out,flood-puts,large,slow-v3-follower"
)
"""These groups and rows get five rounds of five seconds, because the manual shows them."""

FAST_DISK_ROWS: Final = "v2-cluster,v2-real,v2-single,kubernetes,rows,apps"

MANUAL: Final = ("docs", "*.md")
FOLLOWED_PAGES: Final = ("guides/hand-back.md", "guides/helm.md")
"""The Kubernetes scenarios run commands from these pages."""

ROOT: Final = Path(__file__).parents[2]
OTHER_PAGES: Final = tuple(
    str(path.relative_to(ROOT))
    for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.*"))
    if path not in [ROOT / "docs" / page for page in FOLLOWED_PAGES]
)

UPGRADE_CHECKS: Final = "tests/release/upgrade/check_*.py"

HARNESSES: Final = (
    "tests/simulated/simulator",
    "tests/e2e/faults",
    "tests/e2e/endurance",
    "tests/simulated/fuzz",
    "tests/e2e/kubernetes",
    UPGRADE_CHECKS,
)
"""A fix in one of these keeps the results of the steps that do not import it."""

NOT_RUN: Final = ("tests/*/test_*.py", "scripts/release/steps.py")
"""Only the last steps collect test modules. A changed command in this list has no result anyway."""

CHART: Final = "config/helm"
"""Only the Kubernetes scenarios and the last steps read it."""


def _tests_except(*imported: str) -> tuple[str, ...]:
    return (*NOT_RUN, *(path for path in HARNESSES if path not in imported))


def _missing_for_newest_python() -> str | None:
    return None if shutil.which("cargo") else "Rust, to compile orjson"


def _missing_for_bare_root() -> str | None:
    if os.geteuid():
        return "root"
    return None if shutil.which("debootstrap") else "`apt-get install debootstrap`"


def _missing_for_memory_limit() -> str | None:
    return None if os.access("/sys/fs/cgroup/memory", os.W_OK) else "root and cgroup v1"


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


def _kubernetes_step(name: str, scenarios: Sequence[str]) -> Step:
    # Without --only, a scenario that cannot run would be skipped, and count as passed.
    parts = [
        Part(_make("kubernetes", f"--only {scenario}"), partial(_missing_for_kubernetes, scenario))
        for scenario in scenarios
    ]
    unread = (*OTHER_PAGES, *_tests_except("tests/e2e/kubernetes"))
    return Step(name, parts, unread, shares_machine=True)


def _other_rows() -> Iterator[str]:
    """Yields the rows of each group that are not in MAIN_ROWS, as a value of `--rows`.

    A group that lacks a row is measured whole, so a short round would replace one of a main row.
    """
    main = {row for group in choose(MAIN_ROWS.split(",")) for row in group.rows}
    for group in GROUPS:
        if main.isdisjoint(group.rows):
            yield group.name
        elif others := [row.name for row in group.rows if row not in main]:
            yield ",".join(others)


def _benchmark_parts() -> list[Part]:
    """Returns a part that discards outdated results, and parts that measure the missing ones."""
    counts = "build/release/instructions.json"
    count = _make("bench-cost", f"--save {counts}")
    discard = f".venv/bin/python -m scripts.release.figures {counts} docs/benchmarks"
    selections = [
        *(
            f"--rows {rows} --sync-ms {MAIN_SYNC_MS:g} --rounds 5 --seconds 5"
            for rows in MAIN_ROWS.split(",")
        ),
        *(f"--rows {rows} --sync-ms {MAIN_SYNC_MS:g} --rounds 1" for rows in _other_rows()),
        f"--rows {FAST_DISK_ROWS} --sync-ms 0 --rounds 1",
    ]
    measurements = [Part(_make("bench-compare", f"{flags} --resume")) for flags in selections]
    return [Part(f"{count} && {discard}"), *measurements]


STEPS: Final = (
    Step(
        "dependencies",
        [Part("make upgrade")],
        (*MANUAL, CHART, "vard_http", "tests", "loadtest", "scripts"),
    ),
    # The steps that share the machine begin with the longest, so that they end together.
    Step(
        "endurance",
        [
            Part(_make("endurance", "--site bare"), _missing_for_memory_limit),
            Part(_make("endurance", "--site secure")),
        ],
        (*MANUAL, CHART, *_tests_except("tests/e2e/endurance", "tests/e2e/faults")),
        shares_machine=True,
    ),
    _kubernetes_step("pods", isolation.SCENARIOS),
    _kubernetes_step(
        "kubernetes", [name for name in kubernetes.SCENARIOS if name not in isolation.SCENARIOS]
    ),
    Step(
        "soak",
        [
            Part(
                _make("kubernetes", f"--soak {MINUTES_TO_JUDGE}"),
                partial(_missing_for_kubernetes, "soak"),
            )
        ],
        (*MANUAL, *_tests_except("tests/e2e/kubernetes")),
        shares_machine=True,
    ),
    Step(
        "simulation",
        [
            Part(_make("simulate", f"--profile {profile} --seeds 0:{SEEDS}"))
            for profile in (*CORE_PROFILES, "members")
        ],
        (*MANUAL, CHART, *_tests_except("tests/simulated/simulator")),
        shares_machine=True,
    ),
    Step(
        "liveness",
        [Part(_make("simulate", "--profile liveness --seconds 120"))],
        (*MANUAL, CHART, *_tests_except("tests/simulated/simulator")),
        shares_machine=True,
    ),
    Step(
        "bad-days",
        [
            *(Part(_make("bad-days", f"--procedure {name}")) for name in PROCEDURES),
            Part(_make("bad-days", "--depth 0 --samples 200")),
        ],
        (
            *MANUAL,
            CHART,
            *_tests_except("tests/simulated/simulator"),
            "tests/simulated/simulator/client",
        ),
        shares_machine=True,
    ),
    Step(
        "client",
        [Part(_make("simulate", "--profile client --seconds 300"))],
        (*MANUAL, CHART, *_tests_except("tests/simulated/simulator")),
        shares_machine=True,
    ),
    Step(
        "faults",
        [Part(_make("faults", "--nodes 5 --seconds 120"))],
        (*MANUAL, CHART, *_tests_except("tests/e2e/faults")),
        shares_machine=True,
    ),
    Step(
        "upgrade",
        [Part("make check-upgrade")],
        (*MANUAL, CHART, *_tests_except(UPGRADE_CHECKS)),
        shares_machine=True,
    ),
    Step(
        "fuzz",
        [Part(_make("fuzz", f"--target {target} --seconds 10")) for target in TARGETS],
        (*MANUAL, CHART, *_tests_except("tests/simulated/fuzz")),
        shares_machine=True,
    ),
    Step("benchmarks", _benchmark_parts(), (*MANUAL, CHART, *NOT_RUN, *HARNESSES)),
    Step("changelog", [Part(f"make check-release TAG=v{__version__}")]),
    Step("tests", [Part("make test-all CI=1")]),
    Step("pythons", [Part("make test-pythons", _missing_for_newest_python)]),
    Step("lowest", [Part("make test-lowest")]),
    Step("bare", [Part(".ci/bare", _missing_for_bare_root)]),
)
