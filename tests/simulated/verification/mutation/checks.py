"""The checks that can catch a mutant. Each returns a Catch, or None."""

import contextlib
import io
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Protocol

import msgspec
import pytest

from tests.harness.paths import ROOT
from tests.simulated.simulator.run import SimulationFailed, play
from tests.simulated.verification.model.scopes import SCOPES
from tests.simulated.verification.model.search import explore

SEEDS = 300
CORE_STEPS = 600
CAMPAIGNS = 3
CAMPAIGN_SECONDS = 20
LONG_HOLDS = "v3: no lock is lost within its TTL"
"""The name of a verdict in a campaign's report."""

_STALE_MUTANT_ERRORS = ("AttributeError", "NameError", "TypeError")
"""These errors suggest that a mutant uses a name or a signature that has since changed."""


class Catch(msgspec.Struct, frozen=True):
    """Records the check that caught a mutant, the property or test that failed, and the effort."""

    by: str
    name: str
    after: str


class Check(Protocol):
    """Runs one check. `names` lists the properties or errors that may be the first to fail."""

    @property
    def names(self) -> tuple[str, ...]: ...
    def run(self) -> Catch | None: ...


class SimulationCheck(msgspec.Struct, frozen=True):
    """Simulates a profile, from the seed 0 on."""

    profile: str
    names: tuple[str, ...]
    steps: int = CORE_STEPS

    def run(self) -> Catch | None:
        for count, seed in enumerate(range(SEEDS), 1):
            try:
                play(self.profile, seed, self.steps)
            except SimulationFailed as failure:
                after = f"{count} seed{'s' if count > 1 else ''}"
                name = failure.name.rstrip(":")
                return Catch(f"simulation, {self.profile}", name, after)
        return None


class ModelCheck(msgspec.Struct, frozen=True):
    """Runs the model checker on a scope with its default bounds."""

    scope: str
    names: tuple[str, ...]

    def run(self) -> Catch | None:
        result = explore(SCOPES[self.scope])
        if result.violation is None:
            return None
        after = f"{result.states} states, depth {result.depth}"
        return Catch(f"model checker, {self.scope}", result.violation.name, after)


class CampaignCheck(msgspec.Struct, frozen=True):
    """Checks the locks in a campaign on three real members that all run `mutant`."""

    mutant: str
    fault: str
    names: tuple[str, ...] = (LONG_HOLDS,)

    def run(self) -> Catch | None:
        for seed in range(CAMPAIGNS):
            if self._outcomes(seed)[LONG_HOLDS] == "violated":
                after = f"{(seed + 1) * CAMPAIGN_SECONDS} s"
                return Catch(f"campaign, {self.fault}", LONG_HOLDS, after)
        return None

    def _outcomes(self, seed: int) -> dict[str, str]:
        """Runs one campaign, and returns the outcome of each verdict by its name."""
        options = {
            "mutant": self.mutant,
            "faults": self.fault,
            "seconds": CAMPAIGN_SECONDS,
            "seed": seed,
        }
        with tempfile.TemporaryDirectory() as out:
            flags = [f"--{name}={value}" for name, value in (options | {"out": out}).items()]
            command = [sys.executable, "-m", "tests.e2e.faults", *flags]
            subprocess.run(command, cwd=ROOT, stdout=subprocess.DEVNULL, check=False)
            report = json.loads(Path(out, f"seed-{seed}", "report.json").read_text())
        return {verdict["name"]: verdict["outcome"] for verdict in report["verdicts"]}


class PytestCheck(msgspec.Struct, frozen=True):
    """Runs one test, given as a pytest node ID relative to tests/."""

    test: str

    @property
    def names(self) -> tuple[str, ...]:
        return (self.test.partition("::")[2].partition("[")[0],)

    def run(self) -> Catch | None:
        failures = _Failures()
        options = ["-x", "-q", "-p", "no:cacheprovider", "-p", "no:randomly", f"tests/{self.test}"]
        with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
            status = pytest.main(options, plugins=[failures])
        if status == pytest.ExitCode.OK:
            return None
        if status != pytest.ExitCode.TESTS_FAILED:
            raise AssertionError(f"{self.test} did not run: {status!r}")
        if failures.error in _STALE_MUTANT_ERRORS:
            raise AssertionError(f"{self.test} fails with {failures.error}: is the mutant stale?")
        file, _, name = failures.first.partition("::")
        return Catch(f"test, {file.removeprefix('tests/')}", name.partition("[")[0], "1 test")


class _Failures:
    """This pytest plugin records the first failure."""

    first = ""
    error = ""

    def pytest_exception_interact(self, call: pytest.CallInfo) -> None:
        self.error = self.error or call.excinfo.typename

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and not self.first:
            self.first = report.nodeid
