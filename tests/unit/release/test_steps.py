"""Checks the list of a release's steps without running any."""

import re
from fnmatch import fnmatch

import grimp

from loadtest.case import MAIN_SYNC_MS
from loadtest.cases import choose
from loadtest.report import SUMMARY_ROWS
from scripts.release.steps import FOLLOWED_PAGES, MAIN_ROWS, STEPS
from tests.harness.paths import ROOT

COMMANDS = [part.command for step in STEPS for part in step.parts]
PACKAGES = {
    "simulation": "tests.simulated.simulator",
    "bad-days": "tests.simulated.simulator.bad_days",
    "faults": "tests.e2e.faults",
    "endurance": "tests.e2e.endurance",
    "upgrade": "tests.release.upgrade",
    "fuzz": "tests.simulated.fuzz",
    "kubernetes": "tests.e2e.kubernetes",
    "soak": "tests.e2e.kubernetes",
    "benchmarks": "loadtest",
}
"""The package that each step runs."""


def test_each_command_is_unique_and_names_a_target_or_a_script():
    assert len(set(COMMANDS)) == len(COMMANDS)
    rules = "".join((ROOT / name).read_text() for name in ("Makefile", "scripts/maintenance.mk"))
    targets = re.findall(r"(?m)^(\w[\w./-]*):", rules)
    for program, *arguments in map(str.split, COMMANDS):
        assert arguments[0] in targets if program == "make" else (ROOT / program).exists()


def row_names(selection):
    return [row.name for group in choose(selection.split(",")) for row in group.rows]


def test_each_row_of_the_manuals_table_gets_five_rounds():
    assert {row for rows in SUMMARY_ROWS.values() for row in rows} <= set(row_names(MAIN_ROWS))


def test_each_row_is_measured_by_exactly_one_part_on_the_main_disk():
    selections = re.findall(rf"--rows (\S+) --sync-ms {MAIN_SYNC_MS:g} ", "\n".join(COMMANDS))
    measured = [name for selection in selections for name in row_names(selection)]
    assert sorted(measured) == sorted(row_names("all"))


def is_ignored(module, step):
    path = module.replace(".", "/")
    return any(
        f"{path}/".startswith(f"{pattern}/") or fnmatch(f"{path}.py", pattern)
        for pattern in step.unread
    )


def test_no_step_imports_a_module_whose_changes_it_ignores():
    graph = grimp.build_graph("tests", "loadtest", "scripts", cache_dir=None)
    steps = {step.name: step for step in STEPS}
    for name, package in PACKAGES.items():
        run = {package, *(each for each in graph.find_descendants(package) if ".test_" not in each)}
        imported = run.union(*map(graph.find_upstream_modules, run))
        assert not [each for each in imported if is_ignored(each, steps[name])], name


def test_the_followed_pages_are_those_that_the_kubernetes_scenarios_read():
    files = (ROOT / "tests" / "e2e" / "kubernetes").rglob("*.py")
    source = "".join(file.read_text() for file in files if not file.name.startswith("test_"))
    assert set(re.findall(r'([\w/-]+\.md)"', source)) == set(FOLLOWED_PAGES)
