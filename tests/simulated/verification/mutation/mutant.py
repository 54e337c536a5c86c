"""A mutant: a deliberate bug and the checks that must catch it."""

from collections.abc import Callable

import msgspec
import pytest

from tests.simulated.verification.mutation.checks import Catch, Check

InjectBug = Callable[[pytest.MonkeyPatch], None]


class Mutant(msgspec.Struct, frozen=True):
    """Pairs a bug with its checks. All of them must catch it, and a test runs the first."""

    broken: InjectBug
    checks: tuple[Check, ...]

    @property
    def name(self) -> str:
        return self.broken.__name__

    @property
    def fault(self) -> str:
        """Returns the description of the bug, which is its function's docstring."""
        return " ".join((self.broken.__doc__ or "").split())

    def caught_by(self, check: Check) -> Catch | None:
        """Runs `check` with the bug applied. Returns None if the check misses it."""
        with pytest.MonkeyPatch.context() as patch:
            self.broken(patch)
            return check.run()
