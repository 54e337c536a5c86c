"""Injects deliberate bugs (mutants), to show that the project's checks can fail.

Each function in `faults` breaks one rule of the Raft core, the storage, the replica or the store.
The tables list the checks that must catch each mutant, and `checks` runs them. `python -m
tests.simulated.verification.mutation` runs every check of every mutant.
"""
