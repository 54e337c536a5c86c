"""Runs each fuzz target on a fixed set of inputs. `python -m tests.simulated.fuzz` tries more."""

import pytest

from tests.simulated.fuzz.parser_coverage import ParserCoverage
from tests.simulated.fuzz.target import Target, execute
from tests.simulated.fuzz.targets import TARGETS


@pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)
def test_target_handles_generated_inputs(target: Target) -> None:
    assert execute(target, target.examples) >= target.examples // 2


@pytest.mark.parametrize("name", [name for name, target in TARGETS.items() if target.wire])
def test_target_can_be_driven_by_bytes(name: str) -> None:
    """Checks what the guided fuzzer relies on, without atheris."""
    target = TARGETS[name]
    wire = target.wire

    def check_encoded(case: object) -> None:
        encoded = wire.encode(case)
        for data in (encoded, encoded[:1], b""):
            target.check(wire.decode(data))

    coverage = ParserCoverage(wire.files())
    with coverage.measuring():
        execute(target._replace(check=check_encoded), examples=20)
    assert not str(coverage).startswith("0 of")
