"""Chooses the bad days to play: all short ones, and a sample of longer ones."""

from random import Random

from tests.simulated.simulator.bad_days.day import EVENTS, BadDay
from tests.simulated.simulator.bad_days.procedures import PROCEDURES

SAMPLED_LENGTHS = range(4, 9)


def starts(procedures=PROCEDURES):
    """Returns a day without events for each step of each procedure."""
    return [BadDay(name, step) for name in procedures for step in PROCEDURES[name].steps]


def enumerate_days(days, depth, play_all):
    """Extends `days` by every sequence of up to `depth` events. Yields each day with its outcome.

    `play_all` maps days to their outcomes. As in a model checker, a sequence is not extended if
    an earlier one has led to the same state, which most orders of independent events do.
    """
    seen = set()
    for _ in range(depth + 1):
        longer = []
        for day, outcome in zip(days, play_all(days), strict=True):
            yield day, outcome
            if not outcome.failure and outcome.state not in seen:
                seen.add(outcome.state)
                longer += [day._replace(events=(*day.events, each)) for each in outcome.next_events]
        days = longer


def sample(seed, procedures=PROCEDURES):
    """Returns a longer day. It skips the events that are impossible when their turn comes."""
    rng = Random(seed)
    events = rng.choices(EVENTS, k=rng.choice(SAMPLED_LENGTHS))
    return rng.choice(starts(procedures))._replace(events=tuple(events), seed=seed)
