"""Checks that each mutant is caught by its first check, and that none is stale."""

import pytest

from tests.harness.paths import ROOT
from tests.simulated.simulator.run import play
from tests.simulated.verification.model.scopes import SCOPES
from tests.simulated.verification.mutation import checks as checking
from tests.simulated.verification.mutation.checks import ModelCheck, SimulationCheck
from tests.simulated.verification.mutation.mutant import Mutant
from tests.simulated.verification.mutation.table import MUTANTS


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_fault_is_caught(mutant: Mutant) -> None:
    check = mutant.checks[0]
    catch = mutant.caught_by(check)
    assert catch is not None, f"{mutant.name} is not caught by {check}: {mutant.fault}"
    assert catch.name in check.names, catch


SIMULATED = [mutant for mutant in MUTANTS if isinstance(mutant.checks[0], SimulationCheck)]


@pytest.mark.parametrize("mutant", SIMULATED, ids=lambda mutant: mutant.name)
def test_a_profile_holds_without_its_fault(mutant: Mutant) -> None:
    """Otherwise a fault would count as caught although something else had failed."""
    check = mutant.checks[0]
    assert play(check.profile, 0, check.steps).steps


@pytest.mark.ci
def test_every_model_checker_scope_has_a_mutant() -> None:
    """Only `python -m tests.simulated.verification.mutation` runs all of these checks."""
    checks = [check for mutant in MUTANTS for check in mutant.checks]
    assert {check.scope for check in checks if isinstance(check, ModelCheck)} == SCOPES.keys()


@pytest.mark.ci
def test_mutant_names_are_unique() -> None:
    names = [mutant.name for mutant in MUTANTS]
    assert len(set(names)) == len(names)


@pytest.mark.smoke
def test_every_patch_target_and_named_test_exists() -> None:
    """A rename elsewhere would otherwise go unnoticed until the slow checks run."""
    stale = []
    for mutant in MUTANTS:
        try:
            with pytest.MonkeyPatch.context() as patch:
                mutant.broken(patch)
        except AttributeError as error:
            stale.append(f"{mutant.name}: {error}")
        for check in mutant.checks:
            if isinstance(check, checking.PytestCheck):
                path = ROOT / "tests" / check.test.partition("::")[0]
                if not path.exists() or f"def {check.names[0]}(" not in path.read_text("utf-8"):
                    stale.append(f"{mutant.name}: no test {check.test}")
    assert not stale, "\n".join(stale)
