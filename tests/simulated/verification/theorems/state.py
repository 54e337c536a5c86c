"""Collects all theorems that are checked on a single View."""

from tests.simulated.verification.theorems import commitment, elections, logs, production
from tests.simulated.verification.theorems.theorem import Theorems
from tests.simulated.verification.theorems.view import View

STATE: Theorems[View] = Theorems(
    elections.THEOREMS, logs.THEOREMS, commitment.THEOREMS, production.THEOREMS
)
