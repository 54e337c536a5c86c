"""Lists all suites of scripted cases, so that a profile or a focus can name them."""

from tests.simulated.simulator.members import scenarios, situations, standby

CASES = (*scenarios.CASES, *situations.CASES, *standby.CASES)


def cases_named(names):
    """Returns the cases whose own name, or that of whose suite, is among `names`."""
    return [case for case in CASES if case.name in names or case.suite in names]
