"""Minimizes a failing run to the actions that are needed to reproduce the failure.

It uses Zeller and Hildebrandt's delta debugging (2002): it drops ever smaller parts of the
schedule, and keeps each result that still violates the same property.
"""

from collections.abc import Callable, Sequence

from tests.simulated.simulator.failure import SimulationFailed
from tests.simulated.simulator.run import play
from tests.simulated.simulator.schedule import Action, Schedule

MAX_ATTEMPTS = 400


def shrink(
    profile: str, seed: int, steps: int, attempts: int = MAX_ATTEMPTS
) -> tuple[list[Action], SimulationFailed] | None:
    """Returns the remaining actions and their failure, or None if the run does not fail.

    It reruns the simulation at most `attempts` times.
    """

    def run(only: Sequence[Action] | None) -> tuple[Schedule, SimulationFailed] | None:
        schedule = Schedule(None if only is None else frozenset(only))
        try:
            play(profile, seed, steps, schedule, full_trace=True)
        except SimulationFailed as failure:
            return schedule, failure
        return None

    first_run = run(None)
    if first_run is None:
        return None
    schedule, failure = first_run
    best = [failure]

    def fails(actions: Sequence[Action]) -> Sequence[Action] | None:
        """Returns the actions that ran before the same failure, or None if it did not recur."""
        rerun = run(actions)
        if rerun is None or rerun[1].name != failure.name:
            return None
        best[0] = rerun[1]
        return rerun[0].taken

    actions = minimize(schedule.taken, fails, attempts)
    return list(actions), best[0]


def minimize(
    actions: Sequence[Action],
    fails: Callable[[Sequence[Action]], Sequence[Action] | None],
    attempts: int,
) -> Sequence[Action]:
    """Returns a subset of `actions` that still `fails`.

    No single action can be removed from the result, unless `attempts` ran out first.
    """
    size = max(1, len(actions) // 2)
    while actions and attempts > 0:
        start = 0
        smaller = False
        while start < len(actions) and attempts > 0:
            attempts -= 1
            rest = [*actions[:start], *actions[start + size :]]
            remaining = fails(rest)
            if remaining is None:
                start += size
            else:
                actions = remaining
                smaller = True
        if size == 1 and not smaller:
            break
        size = max(1, min(size // 2, len(actions) // 2))
    return actions
