"""Keeps the GitHub workflow in step with the package and with .ci/run."""

import re

import yaml

from tests.packaging.distributions import ROOT

JOBS = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]


def make_targets(script):
    return re.findall(r"(?m)^make ([\w-]+)", script)


def script_of(job):
    return "\n".join(step.get("run", "") for step in JOBS[job]["steps"])


def test_it_tests_the_oldest_and_the_newest_claimed_python():
    claimed = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
    assert JOBS["test"]["strategy"]["matrix"]["python"] == [claimed[0], claimed[-1]]


def test_it_makes_the_same_targets_as_the_ci_script():
    assert make_targets(script_of("test")) == make_targets((ROOT / ".ci/run").read_text())


def test_the_targets_of_a_release_exist():
    defined = re.findall(r"(?m)^([\w-]+):", (ROOT / "Makefile").read_text())
    assert set() < set(make_targets(script_of("release"))) <= set(defined)
