"""Combines the mutant tables."""

from tests.simulated.verification.mutation.core_table import CORE_MUTANTS
from tests.simulated.verification.mutation.leader_change_table import LEADER_CHANGE_MUTANTS
from tests.simulated.verification.mutation.member_table import MEMBER_MUTANTS

MUTANTS = (*CORE_MUTANTS, *MEMBER_MUTANTS, *LEADER_CHANGE_MUTANTS)
